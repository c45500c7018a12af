package main

import (
	"context"
	"net/http"
	"slices"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// drainPollInterval is the time between two requests for the list of jobs during the drain.
const drainPollInterval = 50 * time.Millisecond

// drainJobs waits until the STOW jobs to our servers have finished, or until the deadline. A job
// that a script's stop handler has submitted may not have begun yet, and Orthanc would still run it
// if this plugin were not involved.
func (p *plugin) drainJobs(deadline time.Time) {
	if p.earlyJobs == nil {
		return // The plugin was never opened.
	}
	ctx, done := context.WithDeadline(context.Background(), deadline)
	defer done()
	p.earlyJobs.Close(ctx)
	if p.restUnavailable.Load() {
		return
	}
	// The calls run in a goroutine because they cannot be cancelled. In Orthanc 1.10 they block
	// until the stop callback returns, as soon as any job has ended.
	p.tasks.Go("drain", func(context.Context) {
		defer done()
		activeJobs := map[string]bool{}
		for p.pollSendJobs(activeJobs) && taskgroup.Sleep(ctx, drainPollInterval) {
		}
	})
	<-ctx.Done()
}

// pollSendJobs reports whether a job that may send to one of our servers is pending or running, and
// records the ids of such jobs in activeJobs. It reports finished jobs to the list of unsent
// transfers, because Orthanc delivers no job events during the stop callback.
func (p *plugin) pollSendJobs(activeJobs map[string]bool) bool {
	var all []job
	_ = callJSON(p.host, http.MethodGet, "/jobs?expand", nil, &all) // Other types of job have other contents.
	ourServers, busy := p.unsent.ourServers(), false
	for _, j := range all {
		switch {
		case j.Type != stowJob || j.Content.Server != "" && !slices.Contains(ourServers, j.Content.Server):
		case j.State == pending || j.State == running:
			activeJobs[j.ID], busy = true, true
		case activeJobs[j.ID] && (j.State == success || j.State == failure):
			delete(activeJobs, j.ID)
			p.unsent.Job(j.ID, j.State)
		}
	}
	return busy
}
