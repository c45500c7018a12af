package proxylist

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/util/taskgroup"
)

// ErrUseCommand is the error of a resend of this list's entries.
var ErrUseCommand = errors.New("this instance cannot submit jobs to Orthanc itself, so nothing was sent")

// Resend starts to send the engine's entries, and counts those of this list, because the command submits their jobs. It
// fails if there are only those.
func (l *List) Resend(ctx context.Context, selection resend.Selection) (resend.Selected, error) {
	entries := l.selectEntries(ctx, selection, isResendable)
	selected, err := l.inEngine(ctx, selection, (*resend.Engine).Resend)
	if len(entries) > 0 && isEmptyResult(selected, err) {
		return resend.Selected{}, ErrUseCommand
	}
	selected.LeftToCommand = len(entries)
	return selected, err
}

// inEngine applies an action to the engine's entries, of which a sidecar has none.
func (l *List) inEngine(ctx context.Context, selection resend.Selection, action func(*resend.Engine, context.Context, resend.Selection) (resend.Selected, error)) (resend.Selected, error) {
	if l.cfg.Engine == nil {
		return resend.Selected{}, errorIfNamed(selection)
	}
	return action(l.cfg.Engine, ctx, selection)
}

// Drop removes the selected entries that have a study.
func (l *List) Drop(ctx context.Context, selection resend.Selection) (resend.Selected, error) {
	entries := l.selectEntries(ctx, selection, isDroppable)
	selected, err := l.inEngine(ctx, selection, (*resend.Engine).Drop)
	if selection.Study == "" {
		entries = l.withoutForwarded(entries, &selected)
	}
	matched := len(entries)
	configured := l.destinations()
	entries = slices.DeleteFunc(entries, func(e *entry) bool {
		r := l.Record(e.id)
		return r.IsKeptBy(selection, configured.describe(&entry{Record: r}).State)
	})
	selected.LeftRest = matched - len(entries)
	if selection.Recorded != nil {
		entries = slices.DeleteFunc(entries, func(e *entry) bool {
			failedAt, isRecorded := selection.Recorded[e.id]
			return !isRecorded || !failedAt.Equal(l.Record(e.id).FailedAt)
		})
	}
	l.unlocatedDrops.Add(int64(len(entries))) // They must be counted before they leave the list, until recordDrops counts them.
	defer l.unlocatedDrops.Add(-int64(len(entries)))
	own, dropped := l.remove(ctx, entries, selection, upload.FateDropped)
	if own.Studies == 0 {
		return selected, err
	}
	selected = combine(selected, own)
	if selection.Study != "" && !selection.IsWithheld {
		l.withholdFromForward(ctx, dropped, &selected)
	}
	switch {
	case l.Capabilities().ReadOnly:
		selected.IsReadOnly = true
		selected.Unrecorded = selected.Studies
		selected.GivenUp = nil
		selected.Withheld = nil
	case l.cfg.Engine != nil: // For a sidecar, the command records the drop.
		selected.Unrecorded = l.recordDrops(ctx, dropped)
	case selection.Recorded == nil:
		selected.Withheld = nil
	}
	if selection.Study == "" { // For many studies, this is slow, and must not delay the records.
		l.withholdFromForward(ctx, dropped, &selected)
	}
	return selected, nil
}

// recordDrops has the engine record the dropped images in Orthanc. It waits only for a moment, and returns the number
// of studies that are left for later.
func (l *List) recordDrops(ctx context.Context, dropped []removal) int {
	var located atomic.Int64
	l.unlocatedDrops.Add(int64(len(dropped)))
	locating, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	_ = l.await(locating, func() error {
		locator := Locator{Client: orthanc.Client{Transport: l.cfg.Orthanc}}
		for _, r := range dropped {
			study, images, err := locator.LocateDrop(r.Record, r.drop.IsGivenUp)
			for err != nil && taskgroup.Sleep(l.tasks.Context(), runloop.ErrorPause) {
				study, images, err = locator.LocateDrop(r.Record, r.drop.IsGivenUp)
			}
			if l.tasks.Closed() {
				break
			}
			r.drop.Images = images
			l.cfg.Engine.RecordDrop(r.To, study, r.drop)
			located.Add(1)
			l.unlocatedDrops.Add(-1)
		}
		return nil
	})
	return len(dropped) - int(located.Load()) + l.cfg.Engine.AwaitDropRecords(ctx)
}

// LocateDrop returns Orthanc's ids of the images that the drop of a record has to record. Unless they are given up, those
// are all images of the study, because forward.lua sends the others. There are none if Orthanc lacks those of the record.
func (l *Locator) LocateDrop(r Record, isGivenUp bool) (study string, images []string, err error) {
	wasIncomplete := r.IsIncomplete
	r.IsIncomplete = !isGivenUp
	if isGivenUp {
		r.Images = r.rejected()
	}
	found, err := l.Locate(r)
	if len(found.Listed) == 0 && !wasIncomplete {
		return found.Study, nil, err
	}
	return found.Study, slices.Concat(found.Listed, found.Others), err
}

// Acknowledge removes the selected lost and unchecked entries.
func (l *List) Acknowledge(ctx context.Context, selection resend.Selection) (resend.Selected, error) {
	entries := l.selectEntries(ctx, selection, isAcknowledgeable)
	selected, err := l.inEngine(ctx, selection, (*resend.Engine).Acknowledge)
	own, _ := l.remove(ctx, entries, selection, upload.FateAcknowledged)
	if own.Studies == 0 {
		return selected, err
	}
	own.LogAcknowledgement(l.cfg.Log)
	return combine(selected, own), nil
}

// errorIfNamed returns the error of an action that has found nothing.
func errorIfNamed(selection resend.Selection) error {
	if selection.Study != "" || selection.Job != "" {
		return resend.ErrNoMatch
	}
	return nil
}

// These functions say to which entries an action applies.
func isResendable(e resend.Entry) bool { return e.State != resend.StateLost }
func isDroppable(e resend.Entry) bool  { return e.Study != "" }
func isAcknowledgeable(e resend.Entry) bool {
	return e.State == resend.StateLost || e.State == resend.StateUnchecked
}

// selectEntries returns the selected entries to which an action applies. The oldest comes first.
func (l *List) selectEntries(ctx context.Context, selection resend.Selection, applies func(resend.Entry) bool) (entries []*entry) {
	l.awaitLoading(ctx)
	if !l.isInUse() {
		return nil
	}
	matches := func(wanted, value string) bool { return wanted == "" || wanted == cmp.Or(value, resend.Unknown) }
	isCountedInEngine := map[resend.StudyName]bool{} // The operator cannot have counted an entry that is behind one of these.
	if selection.Counted != nil && l.cfg.Engine != nil {
		for _, e := range l.cfg.Engine.List(ctx) {
			if e.State == resend.StateWaiting && selection.Counted[e.Fingerprint()] {
				isCountedInEngine[resend.StudyName{Server: e.Server, Study: e.Study}] = true
			}
		}
	}
	configured := l.destinations()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.entries {
		described := configured.describe(e)
		isNamed := matches(selection.Server, e.To.Server) && matches(string(selection.State), string(described.State))
		isCounted := selection.Counted == nil || selection.Counted[described.Fingerprint()] || isCountedInEngine[resend.StudyName{Server: described.Server, Study: described.Study}]
		isSelected := matches(selection.Study, described.Study) && (isNamed && isCounted || slices.Contains(selection.AlsoFor, e.To.Server))
		if isSelected && applies(described) {
			entries = append(entries, e)
		}
	}
	slices.SortFunc(entries, func(a, b *entry) int { return a.Since.Compare(b.Since) })
	return entries
}

// removal is the record of an entry that has left the list.
type removal struct {
	Record
	drop droprecord.Drop // It has no images.
}

// remove removes those of the entries that are still listed, and returns their counts and records.
func (l *List) remove(ctx context.Context, entries []*entry, selection resend.Selection, fate upload.Fate) (selected resend.Selected, removed []removal) {
	if len(entries) == 0 {
		return selected, nil
	}
	defer l.flushSoon(ctx) // A crash must not bring the studies back.
	configured := l.destinations()
	l.mu.Lock()
	defer l.mu.Unlock()
	seen := map[resend.StudyName]bool{}
	dropped := map[string][]SeenStudy{}
	for _, e := range entries {
		if l.entries[e.id] != e {
			continue
		}
		l.removeLocked(e, fate)
		name := resend.StudyName{Server: e.To.Server, Study: e.shownStudy()}
		described := configured.describe(e)
		drop := selection.DropOf(described.State, described.Hold)
		removed = append(removed, removal{e.Record, drop})
		selected.NoteDrop(name, drop)
		images := e.Images
		if drop.IsGivenUp {
			images = e.rejected()
		}
		selected.Instances += images.Len()
		if rest := e.withoutRejected(); fate == upload.FateDropped && drop.IsGivenUp && (rest.IsIncomplete || rest.Images.Len() > 0) {
			l.addLocked(rest, "")
		}
		// The failed job of an incomplete entry may have further studies, and resend asks about them after any drop.
		if fate == upload.FateDropped && (!drop.IsGivenUp || e.IsIncomplete) {
			dropped[e.To.Hash] = append(dropped[e.To.Hash], SeenStudy{Study: e.Study, StudyUID: e.StudyUID, IsDropped: true})
		}
		if !seen[name] {
			seen[name] = true
			selected.Names = append(selected.Names, name)
			if e.Study == "" {
				selected.UnknownStudies++
			} else if l.running[e.key()] > 0 {
				selected.Uploading = append(selected.Uploading, name)
			}
		}
	}
	for hash, studies := range dropped { // Even a drop that Orthanc has no record of must keep resend from sending a job's study.
		l.noteInUncheckedLocked(hash, studies...)
	}
	selected.Studies = len(selected.Names)
	return selected, removed
}

// withoutRejected returns what stays listed of a record whose rejected images are given up. Its other images, and those that
// the proxy has not seen, are neither given up nor withheld, so they wait for a resend.
func (r *Record) withoutRejected() Record {
	rest := *r
	rest.Images = r.Images.Without(r.rejected().keys())
	rest.Hold = ""
	rest.Cause = causeOfRest
	return rest
}

// causeOfRest is stored, and is the only mark of such an entry.
var causeOfRest = cause.Text("the rejected images were given up")

// IsKeptBy reports whether a drop leaves a record in some state alone, because it may only repeat the drop that has left it.
func (r *Record) IsKeptBy(drop resend.Selection, state resend.State) bool {
	return r.Cause == causeOfRest && state != resend.StateHeld && drop.State == "" && !drop.IsWithheld
}

// Record returns the entry that has an ID, or the zero value.
func (l *List) Record(id string) Record {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.entries[id]; e != nil {
		return e.Record // No slice of an entry is ever changed in place.
	}
	return Record{}
}

// Confirm removes a study or an unchecked entry after a comparison with the archive. FailedAt is that of the record which was
// compared. If another upload has failed since, the entry stays and the error is resend.ErrNoMatch.
func (l *List) Confirm(id string, failedAt time.Time) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.entries[id]
	if e == nil || e.isLoss() || !e.FailedAt.Equal(failedAt) {
		return resend.ErrNoMatch
	}
	l.removeLocked(e, upload.FateArrived)
	return nil
}
