package proxylist

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"orthanc-oauth/internal/app/resend"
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
	selected, _ := l.remove(ctx, entries)
	selected.LogDrop(l.cfg.Log)
	if selected.Studies == 0 {
		return selected, errorIfNamed(selection)
	}
	return selected, nil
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
		isSelected := matches(selection.Server, e.To.Server) && matches(selection.Study, e.Study) && matches(string(selection.State), string(state))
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
