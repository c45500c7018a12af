package proxylist

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/app/resend"
	"orthanc-oauth/internal/app/resend/runloop"
	"orthanc-oauth/internal/util/taskgroup"
)

// ErrUseCommand is the error of a resend of this list's entries.
var ErrUseCommand = errors.New("this instance cannot submit jobs to Orthanc itself, so nothing was sent")

// Resend fails for the entries of this list, because the command submits their jobs.
func (l *List) Resend(ctx context.Context, selection resend.Selection) (resend.Selected, error) {
	switch {
	case len(l.selectEntries(ctx, selection, false)) > 0:
		return resend.Selected{}, ErrUseCommand
	case l.cfg.Engine != nil:
		return l.cfg.Engine.Resend(ctx, selection)
	}
	return resend.Selected{}, errorIfNamed(selection)
}

// Drop removes the selected waiting and held studies.
func (l *List) Drop(ctx context.Context, selection resend.Selection) (resend.Selected, error) {
	entries := l.selectEntries(ctx, selection, false)
	if len(entries) == 0 && l.cfg.Engine != nil {
		return l.cfg.Engine.Drop(ctx, selection)
	}
	l.unlocatedDrops.Add(int64(len(entries))) // They must be counted before they leave the list, until recordDrops counts them.
	defer l.unlocatedDrops.Add(-int64(len(entries)))
	selected, dropped := l.remove(ctx, entries)
	selected.LogDrop(l.cfg.Log)
	switch {
	case selected.Studies == 0:
		return selected, errorIfNamed(selection)
	case l.Capabilities().ReadOnly:
		selected.IsReadOnly = true
		selected.Unrecorded = selected.Studies
	case l.cfg.Engine != nil: // For a sidecar, the command records the drop.
		selected.Unrecorded = l.recordDrops(ctx, dropped)
	}
	return selected, nil
}

// recordDrops has the engine record the dropped images in Orthanc. It waits only for a moment, and returns the number
// of studies that are left for later.
func (l *List) recordDrops(ctx context.Context, dropped []Record) int {
	var located atomic.Int64
	l.unlocatedDrops.Add(int64(len(dropped)))
	locating, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	_ = l.await(locating, func() error {
		locator := Locator{API: l.cfg.Orthanc.Do}
		for _, r := range dropped {
			found, err := locator.Locate(r)
			for err != nil && taskgroup.Sleep(l.tasks.Context(), runloop.ErrorPause) {
				found, err = locator.Locate(r)
			}
			if l.tasks.Closed() {
				break
			}
			l.cfg.Engine.RecordDrop(r.To, found.Study, slices.Concat(found.Listed, found.Others))
			located.Add(1)
			l.unlocatedDrops.Add(-1)
		}
		return nil
	})
	return len(dropped) - int(located.Load()) + l.cfg.Engine.AwaitDropRecords(ctx)
}

// Acknowledge removes the selected entries for unknown studies.
func (l *List) Acknowledge(ctx context.Context, selection resend.Selection) (resend.Selected, error) {
	entries := l.selectEntries(ctx, selection, true)
	if len(entries) == 0 && l.cfg.Engine != nil {
		return l.cfg.Engine.Acknowledge(ctx, selection)
	}
	selected, _ := l.remove(ctx, entries)
	selected.UnknownStudies = selected.Studies
	selected.LogAcknowledgement(l.cfg.Log)
	if selected.Studies == 0 {
		return selected, errorIfNamed(selection)
	}
	return selected, nil
}

// errorIfNamed returns the error of an action that has found nothing.
func errorIfNamed(selection resend.Selection) error {
	if selection.Study != "" || selection.Job != "" {
		return resend.ErrNoMatch
	}
	return nil
}

// selectEntries returns the selected entries that are lost, or else those that are not. The oldest comes first.
func (l *List) selectEntries(ctx context.Context, selection resend.Selection, lost bool) (entries []*entry) {
	l.awaitLoading(ctx)
	if !l.isInUse() {
		return nil
	}
	matches := func(wanted, value string) bool { return wanted == "" || wanted == cmp.Or(value, resend.Unknown) }
	configured := l.destinations()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.entries {
		state := configured.describe(e).State
		isNamed := matches(selection.Server, e.To.Server) && matches(string(selection.State), string(state))
		isSelected := matches(selection.Study, e.Study) && (isNamed || slices.Contains(selection.AlsoFor, e.To.Server))
		if isSelected && lost == (state == resend.StateLost) {
			entries = append(entries, e)
		}
	}
	slices.SortFunc(entries, func(a, b *entry) int { return a.Since.Compare(b.Since) })
	return entries
}

// remove removes those of the entries that are still listed, and returns their counts and records.
func (l *List) remove(ctx context.Context, entries []*entry) (selected resend.Selected, removed []Record) {
	defer l.flushSoon(ctx) // A crash must not bring the studies back.
	l.mu.Lock()
	defer l.mu.Unlock()
	seen := map[resend.StudyName]bool{}
	for _, e := range entries {
		if l.entries[e.id] != e {
			continue
		}
		l.removeLocked(e)
		removed = append(removed, e.Record)
		selected.Instances += len(e.Images)
		if name := (resend.StudyName{Server: e.To.Server, Study: e.Study}); !seen[name] {
			seen[name] = true
			selected.Names = append(selected.Names, name)
			if e.Study != "" && l.running[e.key()] > 0 {
				selected.Uploading++
			}
		}
	}
	selected.Studies = len(selected.Names)
	return selected, removed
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

// Confirm removes a study after a comparison has found it in the archive. FailedAt is that of the record which was
// compared. If another upload has failed since, the entry stays and the error is resend.ErrNoMatch.
func (l *List) Confirm(id string, failedAt time.Time) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.entries[id]
	if e == nil || e.Study == "" || !e.FailedAt.Equal(failedAt) {
		return resend.ErrNoMatch
	}
	l.removeLocked(e)
	return nil
}
