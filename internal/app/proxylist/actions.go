package proxylist

import (
	"cmp"
	"context"
	"slices"
	"time"

	"orthanc-oauth/internal/app/resend"
)

// Resend fails if the list is in use, because the command submits the jobs then.
func (l *List) Resend(ctx context.Context, selection resend.Selection) (resend.Selected, error) {
	if !l.isInUse() {
		return l.cfg.Engine.Resend(ctx, selection)
	}
	return resend.Selected{}, &resend.LimitationError{Limitation: resend.Limitation{
		Text:   "this instance cannot submit jobs to Orthanc itself, so nothing was sent",
		Advice: "run orthanc-oauth resend, with a program that is not older than this instance",
	}}
}

// Drop removes the selected waiting and held studies.
func (l *List) Drop(ctx context.Context, selection resend.Selection) (resend.Selected, error) {
	if !l.isInUse() {
		return l.cfg.Engine.Drop(ctx, selection)
	}
	selected, err := l.remove(ctx, selection, false)
	selected.LogDrop(l.cfg.Log)
	return selected, err
}

// Acknowledge removes the selected entries for unknown studies.
func (l *List) Acknowledge(ctx context.Context, selection resend.Selection) (resend.Selected, error) {
	if !l.isInUse() {
		return l.cfg.Engine.Acknowledge(ctx, selection)
	}
	selected, err := l.remove(ctx, selection, true)
	selected.LogAcknowledgement(l.cfg.Log)
	return selected, err
}

// remove removes the selected entries that are lost, or else those that are not.
func (l *List) remove(ctx context.Context, selection resend.Selection, lost bool) (selected resend.Selected, err error) {
	l.awaitLoading(ctx)
	matches := func(wanted, value string) bool { return wanted == "" || wanted == cmp.Or(value, resend.Unknown) }
	configured := l.destinations()
	var removed []*entry
	l.mu.Lock()
	for _, e := range l.entries {
		state := configured.describe(e).State
		isSelected := matches(selection.Server, e.To.Server) && matches(selection.Study, e.Study) && matches(string(selection.State), string(state))
		if isSelected && lost == (state == resend.StateLost) {
			l.removeLocked(e)
			removed = append(removed, e)
		}
	}
	l.mu.Unlock()
	if len(removed) == 0 && selection.Study != "" {
		return selected, resend.ErrNoMatch
	}
	l.flushSoon(ctx) // A crash must not bring the studies back.
	slices.SortFunc(removed, func(a, b *entry) int { return a.Since.Compare(b.Since) })
	seen := map[resend.StudyName]bool{}
	for _, e := range removed {
		selected.Instances += len(e.Images)
		if name := (resend.StudyName{Server: e.To.Server, Study: e.Study}); !seen[name] {
			seen[name] = true
			selected.Names = append(selected.Names, name)
		}
	}
	selected.Studies = len(selected.Names)
	if lost {
		selected.UnknownStudies = selected.Studies
	}
	return selected, nil
}

// Record returns the entry that has an ID, or resend.ErrNoMatch.
func (l *List) Record(id string) (Record, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.entries[id]; e != nil {
		return e.Record, nil // No slice of an entry is ever changed in place.
	}
	return Record{}, resend.ErrNoMatch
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
