package backlog

import (
	"iter"
	"log/slog"
	"maps"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/delivery/resend/progress"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
)

// Hooks is all that the backlog knows of jobs and requests. They are called with the engine's mutex held.
type Hooks struct {
	// HasActiveJob reports whether a job that is neither paused nor settled has an instance.
	HasActiveJob func(hash, instance string) bool
	// AwaitsOwnJob reports whether a study, whose next job has this limit, must wait for one of its open jobs.
	AwaitsOwnJob func(study progress.Study, limit schedule.Size) bool
	// IsPaused reports whether a user has paused the job of a batch.
	IsPaused func(*Batch) bool
	// IsOnlyQueued reports whether the job of a batch has not begun its upload, and no other job has the instance.
	IsOnlyQueued func(batch *Batch, instance string) bool
	// Confirmed is told of each instance that leaves the backlog because it has arrived.
	Confirmed func(study progress.Study, instance string, wasAlreadyPresent bool)
}

// Backlog holds the unsent instances.
type Backlog struct {
	journal *journal.Journal
	log     *slog.Logger
	servers *archives.Registry
	hooks   Hooks
	caps    orthanc.Capabilities

	groups     map[Key]*Group
	byInstance map[string][]*item
	lastSerial int
	// waitingCounts has the number of waiting items, by the hash of the destination.
	waitingCounts map[string]int
	// staleLabels belong to removed items, but are still in the database. A refresh ignores them,
	// because it would otherwise import those items again.
	staleLabels map[LabelRef]bool
	// writes are applied in order. An instance that changes its state thus gets its new label
	// before it loses the old one.
	writes []queuedWrite

	requested      []*Group // These groups have items that are to be sent now.
	batches        map[*Batch]bool
	crashNoticedAt time.Time // It is zero if no crash is known; see NoteCrash.
}

// New returns an empty backlog. All of the hooks are required.
func New(j *journal.Journal, log *slog.Logger, servers *archives.Registry, hooks Hooks) *Backlog {
	return &Backlog{
		journal:       j,
		log:           log,
		servers:       servers,
		hooks:         hooks,
		groups:        map[Key]*Group{},
		byInstance:    map[string][]*item{},
		waitingCounts: map[string]int{},
		staleLabels:   map[LabelRef]bool{},
		batches:       map[*Batch]bool{},
	}
}

// SetCapabilities says whether the database has labels and is shared. It must precede the first instance.
func (b *Backlog) SetCapabilities(caps orthanc.Capabilities) { b.caps = caps }

// Groups yields the groups in no order.
func (b *Backlog) Groups() iter.Seq[*Group] { return maps.Values(b.groups) }

// GroupCount returns the number of groups.
func (b *Backlog) GroupCount() int { return len(b.groups) }

// WaitingCount returns the number of waiting instances of a destination.
func (b *Backlog) WaitingCount(hash string) int { return b.waitingCounts[hash] }

// WaitingCountOfStudy returns the number of waiting instances of a study.
func (b *Backlog) WaitingCountOfStudy(study progress.Study) int {
	if g := b.waitingGroup(study); g != nil {
		return len(g.items)
	}
	return 0
}

// Has reports whether an instance is listed for a destination, in any state.
func (b *Backlog) Has(hash, instance string) bool { return len(b.itemsOf(hash, instance)) > 0 }

// SharesUID reports whether an instance is listed because the archive may have kept another image with its UID.
func (b *Backlog) SharesUID(hash, instance string) bool {
	return slices.ContainsFunc(b.itemsOf(hash, instance), (*item).sharesUID)
}

func (b *Backlog) waitingGroup(study progress.Study) *Group {
	return b.groups[Key{study.Destination, NotHeld, study.ID}]
}

func (b *Backlog) scheduleOf(g *Group) *schedule.Archive {
	return b.servers.Archive(g.key.Hash).Schedule()
}

// ensureGroup returns a group, and creates it if necessary. The caller must not leave it empty.
func (b *Backlog) ensureGroup(to archives.Destination, hold Hold, study string) *Group {
	key := Key{to.Hash, hold, study}
	if b.groups[key] == nil {
		b.groups[key] = &Group{key: key, details: groupDetails{To: to, Since: time.Now()}, items: map[string]*item{}}
	}
	return b.groups[key]
}

// find returns the item that a label stands for, or nil.
func (b *Backlog) find(ref LabelRef) *item {
	for _, it := range b.byInstance[ref.Instance] {
		if it.group.key.Label() == ref.Label {
			return it
		}
	}
	return nil
}

// findWaiting returns the waiting item of an instance, or nil.
func (b *Backlog) findWaiting(hash, instance string) *item {
	return b.find(LabelRef{Key{Hash: hash}.Label(), instance})
}

// itemsOf returns the items of one instance for one destination. The caller may remove them.
func (b *Backlog) itemsOf(hash, instance string) []*item {
	return slices.DeleteFunc(slices.Clone(b.byInstance[instance]), func(it *item) bool { return it.group.key.Hash != hash })
}

// saveGroup stores the changed details of a group, and makes this Orthanc its owner.
func (b *Backlog) saveGroup(g *Group) {
	b.takeOwnership(g)
	b.journal.Put(groupRecordKey(g.key), g.stored())
	b.shareDetails(g)
}

// takeOwnership copies a group that was known only from its labels into the journal.
func (b *Backlog) takeOwnership(g *Group) {
	if g.owned {
		return
	}
	g.owned = true
	b.journal.Put(groupRecordKey(g.key), g.stored())
	for _, it := range g.items {
		b.saveItem(it)
	}
}

// add puts an instance into a group, or replaces its details.
func (b *Backlog) add(g *Group, instance string, details itemDetails) *item {
	it := g.items[instance]
	if it == nil {
		b.lastSerial++
		it = &item{instance: instance, group: g, serial: b.lastSerial}
		if g.key.Hold == NotHeld {
			b.waitingCounts[g.key.Hash]++
		}
		g.items[instance] = it
		b.byInstance[instance] = append(b.byInstance[instance], it)
	}
	it.details = details
	b.saveItem(it)
	if ref := it.labelRef(); b.caps.Labels && !g.IsLost() && !it.details.Labelled {
		b.clearStaleLabel(ref)
		b.writes = append(b.writes, queuedWrite{label: ref})
	}
	return it
}

func (b *Backlog) saveItem(it *item) {
	if it.group.owned {
		b.journal.Put(itemRecordKey(it), it.details)
	}
}

// remove deletes an item and schedules the removal of its label, so other Orthancs drop it too.
func (b *Backlog) remove(it *item) {
	if !it.isListed() {
		return
	}
	if !it.group.IsLost() {
		b.markStaleLabel(it.labelRef())
	}
	b.forget(it)
	if len(it.group.items) == 0 {
		b.queueDetails(it.group)
	}
}

// forget deletes an item from this Orthanc's backlog, and leaves the labels in the database alone.
func (b *Backlog) forget(it *item) {
	g := it.group
	if g.key.Hold == NotHeld && it.isListed() {
		b.waitingCounts[g.key.Hash]--
	}
	delete(g.items, it.instance)
	b.byInstance[it.instance] = slices.DeleteFunc(b.byInstance[it.instance], func(other *item) bool { return other == it })
	if len(b.byInstance[it.instance]) == 0 {
		delete(b.byInstance, it.instance)
	}
	b.journal.Remove(itemRecordKey(it))
	b.removeIfEmpty(g)
}

func (b *Backlog) removeIfEmpty(g *Group) {
	if len(g.items) == 0 && g.details.UnknownJobs == 0 && b.groups[g.key] == g {
		delete(b.groups, g.key)
		b.journal.Remove(groupRecordKey(g.key))
	}
}

// move gives items of one group another destination or state, and returns the new items.
func (b *Backlog) move(items []*item, to archives.Destination, hold Hold, cause cause.Cause) []*item {
	source := items[0].group
	target := b.ensureGroup(to, hold, source.key.Study)
	if target == source {
		return items
	}
	if source.details.Since.Before(target.details.Since) {
		target.details.Since = source.details.Since
	}
	target.setCause(cause)
	target.details.Crashes = max(target.details.Crashes, source.details.Crashes)
	target.retry.Inherit(&source.retry)
	b.saveGroup(target)
	moved := make([]*item, len(items))
	for i, it := range items {
		details := itemDetails{Job: it.details.Job, File: it.details.File}
		if to.Hash == source.key.Hash {
			details.MayBeStored = it.details.MayBeStored
			details.SharesUID = it.details.SharesUID
			details.NotProcessedAt = it.details.NotProcessedAt
		}
		moved[i] = b.add(target, it.instance, details)
		moved[i].sentAt = it.sentAt
		moved[i].wantedAt = it.wantedAt
		moved[i].ofSeveralJobs = it.ofSeveralJobs
		b.remove(it)
	}
	return moved
}

// hold is move with a warning to the operator.
func (b *Backlog) hold(items []*item, to archives.Destination, hold Hold, cause cause.Cause) {
	b.logHeld(b.move(items, to, hold, cause)[0].group)
}

// logHeld warns about a group, unless it is merely waiting.
func (b *Backlog) logHeld(g *Group) {
	if g.key.Hold != NotHeld {
		b.log.Warn("a study is held until you resend or drop it",
			"server", g.details.To.Server, "study", g.key.Study, "cause", g.details.Cause.Text, "hint", "run orthanc-oauth unsent --state held to see the commands that resend or drop it")
	}
}
