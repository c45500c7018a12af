package main

import (
	"context"
	"net/http"
	"slices"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// drainPause is the time between two requests for the list of jobs during the drain.
const drainPause = 50 * time.Millisecond

// drain waits until the deadline for the STOW jobs to our servers. A job that a script's stop
// handler has submitted may not have begun yet, and Orthanc alone would still run it.
func (p *plugin) drain(deadline time.Time) {
	if p.early == nil {
		return // The plugin was never opened.
	}
	ctx, done := context.WithDeadline(context.Background(), deadline)
	defer done()
	p.early.Close(ctx)
	if p.restGone.Load() {
		return
	}
	// The calls run in a goroutine because they cannot be cancelled. In Orthanc 1.10 they block
	// until the stop callback returns, as soon as any job has ended.
	p.life.Go("drain", func(context.Context) {
		defer done()
		open := map[string]bool{}
		for p.pollSends(open) && taskgroup.Sleep(ctx, drainPause) {
		}
	})
	<-ctx.Done()
}

// pollSends reports whether a job that may send to one of our servers is waiting or running, and
// keeps the ids of such jobs in open. It tells the list of unsent transfers of those that have
// ended, because Orthanc delivers no job events during the stop callback.
func (p *plugin) pollSends(open map[string]bool) bool {
	var all []job
	_ = call(p.host, http.MethodGet, "/jobs?expand", nil, &all) // Other types of job have other contents.
	ours, busy := p.unsent.ours(), false
	for _, j := range all {
		switch {
		case j.Type != stowJob || j.Content.Server != "" && !slices.Contains(ours, j.Content.Server):
		case j.State == pending || j.State == running:
			open[j.ID], busy = true, true
		case open[j.ID] && (j.State == success || j.State == failure):
			delete(open, j.ID)
			p.unsent.Job(j.ID, j.State)
		}
	}
	return busy
}
