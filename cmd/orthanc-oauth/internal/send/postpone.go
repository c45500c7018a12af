package send

import (
	"context"
	"slices"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/outage"
	"orthanc-oauth/internal/util/taskgroup"
)

// This file lets the plugin go first. With Resend, it also sends the images of this run's failed jobs again, and
// they would arrive twice.

const postponedInterval = time.Second

// postponement is a study that has left the queue while the plugin is sending it.
type postponement struct {
	*study
	since, dueAt time.Time // The study was first and last seen to be due at these times.
}

// postponeDue takes the studies out of the queue that the plugin is about to send, and puts back those that it has
// finished with. It returns how many of the first count studies remain.
func (t *Transfer) postponeDue(ctx context.Context, count int) (int, error) {
	if t.cfg.Site == nil || !t.hasSucceeded { // An archive that is down from the start must not cause a wait.
		return count, nil
	}
	due, err := t.cfg.Site.DueStudies(ctx)
	if err != nil {
		return 0, err
	}
	var finished []*study
	t.postponed = slices.DeleteFunc(t.postponed, func(p *postponement) bool {
		switch {
		case due[p.ID] && time.Since(p.since) > outage.MaxWait:
			if p.state == Left {
				t.setState(p.study, Queued)
			}
			return true
		case due[p.ID]:
			p.dueAt = time.Now()
		case t.listing.isPrompt, time.Since(p.dueAt) > t.cfg.Wait:
			p.isOutdated = true
			finished = append(finished, p.study)
			return true
		}
		return false
	})
	isDue := func(s *study) bool { return due[s.ID] }
	count = len(slices.DeleteFunc(slices.Clone(t.queue[:count]), isDue))
	for _, s := range t.queue {
		if isDue(s) {
			t.postponed = append(t.postponed, &postponement{s, time.Now(), time.Now()})
		}
	}
	t.queue = append(slices.DeleteFunc(t.queue, isDue), finished...)
	return count, nil
}

// recheckBesidePlugin brings the comparisons of the first count studies up to date, and returns how many of them
// the plugin is not about to send. A study that it has just delivered is no longer due, so the comparison comes
// after that question. An outage can prolong the comparison, so the question is then repeated.
func (t *Transfer) recheckBesidePlugin(ctx context.Context, count int) (int, error) {
	count, err := t.postponeDue(ctx, count)
	if err != nil {
		return 0, err
	}
	began := time.Now()
	if err := t.recheckOutdated(ctx, t.queue[:count]); err != nil {
		return 0, err
	}
	if t.cfg.Site != nil {
		err := t.recheckSent(ctx, slices.DeleteFunc(slices.Clone(t.queue[:count]), func(s *study) bool { return !s.hadFailedJob }))
		if err != nil {
			return 0, err
		}
	}
	if time.Since(began) < postponedInterval {
		return count, nil
	}
	return t.postponeDue(ctx, count)
}

// awaitPostponed waits until a postponed study is back in the queue, or none is left.
func (t *Transfer) awaitPostponed(ctx context.Context) error {
	if !t.hasAwaitedPlugin {
		t.hasAwaitedPlugin = true
		t.cfg.OnWait("Waiting for the plugin, which is sending the last studies itself.")
	}
	for len(t.queue) == 0 && len(t.postponed) > 0 {
		if !taskgroup.Sleep(ctx, postponedInterval) {
			return ctx.Err()
		}
		if _, err := t.postponeDue(ctx, 0); err != nil {
			return err
		}
	}
	return nil
}
