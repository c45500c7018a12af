package backlog

import (
	"maps"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/progress"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/util/seqs"
)

// Group holds the unsent instances of one study that have the same destination and state.
type Group struct {
	key     Key
	details groupDetails
	retry   schedule.Retry
	items   map[string]*item // by Orthanc's instance id

	// owned is true if this Orthanc has recorded or sent the group, and so keeps it in its
	// journal. Other groups are known only from their labels.
	owned          bool
	batches        int       // The number of open resend jobs.
	largeBatches   int       // The number of those that have a large file.
	loggedCrashes  int       // This process has warned of that many Crashes.
	isRequested    bool      // The group is in Backlog.requested.
	isUrgent       bool      // An operator has asked for this study by name, and it is still requested.
	overridesRules bool      // See Batch.OverridesRules. It ends with isUrgent.
	blockedUntil   time.Time // Another Orthanc has the lease until then.
	detailsQueued  bool      // A write of the study's metadata is in Backlog.writes.
}

// storedGroup is the description of a group in the journal and in the study's metadata.
type storedGroup struct {
	groupDetails
	schedule.Attempts
	HasLargeJob bool `json:"large_job,omitempty"` // The writer has an open job with a large file.
}

// groupDetails is the part of that description that the backlog keeps itself.
type groupDetails struct {
	To    archives.Destination `json:"to"`
	Since time.Time            `json:"since"`
	Cause cause.Cause          `json:"cause,omitzero"`
	// UnknownJobs counts the jobs of a lost group whose instances are not known.
	UnknownJobs int `json:"unknown_jobs,omitempty"`
	// Queued is nil unless the group has its place in the queue of Forward. Since is then when it was due.
	Queued *queuePlace `json:"queued,omitempty"`
	// Crashes counts how often an Orthanc has crashed while it may have been sending a large file of the group.
	Crashes int `json:"crashes,omitempty"`
}

// queuePlace marks a group that has entered the backlog only because its archive was down, or Orthanc
// has restarted. Such a group still counts as part of the queue of Forward, until it fails while the archive works.
// Otherwise a long outage would empty the gauges of that queue, one probe at a time.
type queuePlace struct {
	ArrivedAt time.Time `json:"arrived_at"`
	Seq       int64     `json:"seq"`
}

// Key identifies the group.
func (g *Group) Key() Key { return g.key }

// StudyKey names the study and its destination.
func (g *Group) StudyKey() progress.Study {
	return progress.Study{Destination: g.key.Hash, ID: g.key.Study}
}

// To returns the destination.
func (g *Group) To() archives.Destination { return g.details.To }

// IsLost reports whether Orthanc no longer has the instances.
func (g *Group) IsLost() bool { return g.key.Hold == holdLost }

// HasSharedUID reports whether the archive may have kept another image in place of any of the instances.
func (g *Group) HasSharedUID() bool { return g.hasItem((*item).sharesUID) }

func (g *Group) hasItem(test func(*item) bool) bool { return seqs.Any(maps.Values(g.items), test) }

func (g *Group) selectItems(test func(*item) bool) []*item {
	return seqs.Select(maps.Values(g.items), test)
}

// Instances returns Orthanc's ids of the instances that last failed in a job, or all of them if job is "". They
// are in no order.
func (g *Group) Instances(job string) (ids []string) {
	for _, it := range g.itemsOfJob(job) {
		ids = append(ids, it.instance)
	}
	return ids
}

func (g *Group) itemsOfJob(job string) []*item {
	return g.selectItems(func(it *item) bool { return job == "" || job == it.details.Job })
}

func (g *Group) stored() storedGroup {
	return storedGroup{groupDetails: g.details, Attempts: g.retry.Attempts(), HasLargeJob: g.largeBatches > 0}
}

// adopt takes over stored details, whose times may come from a wrong clock.
func (g *Group) adopt(stored storedGroup) {
	if stored.Since.IsZero() || stored.Since.After(g.details.Since) {
		stored.Since = g.details.Since
	}
	stored.Crashes = max(stored.Crashes, g.details.Crashes)
	if g.WasDropped() { // See setCause.
		stored.Cause = g.details.Cause
	}
	g.details = stored.groupDetails
	g.retry.Restore(time.Now(), stored.Attempts)
}

// hasPlace reports whether the group has a place in the queue of Forward.
func (g *Group) hasPlace() bool { return g.details.Queued != nil }

// isUntried reports whether no job has failed for the images of a waiting group.
func (g *Group) isUntried() bool { return g.hasPlace() && !g.retry.WasTried() }

// isBeingSent reports whether a resend of any item is requested or under way.
func (g *Group) isBeingSent() bool {
	if g.batches == 0 && !g.isRequested {
		return false // This spares reading the items; see the invariants of sendState.
	}
	return g.hasItem(func(it *item) bool { return !it.sending.isIdle() })
}

// item is one instance in a group.
type item struct {
	details  itemDetails
	instance string
	group    *Group
	serial   int // It keeps the images of a series together in a batch, which makes their lookup cheap.

	content schedule.File // It is zero until the instance has been looked up.
	sending sendState
	sentAt  time.Time
	// wantedAt is when the last job that failed to deliver the instance was submitted. It is zero if
	// that job belonged to another process.
	wantedAt      time.Time
	ofSeveralJobs bool     // Other jobs than details.Job have failed to deliver the instance too.
	headers       []string // See awaitedHeaders.
	rewound       bool     // The label was missing just after the database had gone back in time.
}

// itemDetails is the description of an item that is stored in the journal.
type itemDetails struct {
	Job         string `json:"job,omitempty"`  // The last job that failed to deliver the instance.
	File        string `json:"file,omitempty"` // See orthanc.Instance.FileUUID.
	Labelled    bool   `json:"labelled,omitempty"`
	MayBeStored bool   `json:"may_be_stored,omitempty"` // An upload ended without a clear result.
	// SharesUID says that the archive has reported a duplicate while Orthanc had another image with this UID.
	// From then on, no duplicate confirms the image.
	SharesUID bool `json:"shares_uid,omitempty"`
	// NotProcessedAt is when the archive first reported upload.OutcomeNotProcessed, or zero.
	NotProcessedAt time.Time `json:"not_processed_at,omitzero"`
}

func (it *item) sharesUID() bool { return it.details.SharesUID }

// isListed reports false once the item has been removed or moved.
func (it *item) isListed() bool { return it.group.items[it.instance] == it }

// isOnlyFor reports whether an item stands for nothing but the failure of this job.
func (it *item) isOnlyFor(job string) bool { return it.details.Job == job && !it.ofSeveralJobs }

// isReplaceable reports whether the result of a later job without own headers replaces an item.
func (it *item) isReplaceable() bool {
	return it.group.key.Hold != HoldOwnHeaders && !it.group.IsLost()
}

func (it *item) labelRef() LabelRef { return LabelRef{it.group.key.Label(), it.instance} }
