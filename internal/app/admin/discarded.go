package admin

import (
	"context"
	"slices"
	"sync"

	"orthanc-oauth/internal/app/resend"
	"orthanc-oauth/internal/app/transfers"
)

// The values of [transfers.Failure.Discarded].
const (
	discardDropped      = "dropped"
	discardAcknowledged = "acknowledged"
)

// discardLog remembers the failures whose study an operator has dropped or acknowledged as lost.
// The backlog forgets such a study, so its failures would otherwise look like those of a delivered
// one. The log never has more entries than the list of recent failures.
type discardLog struct {
	mu       sync.Mutex
	outcomes map[failureKey]discardOutcome
}

type discardOutcome struct {
	action         string
	mayHaveArrived bool
}

type failureKey struct {
	server, requestID string
	unixNano          int64
}

func keyOfFailure(f *transfers.Failure) failureKey {
	return failureKey{f.Server, f.RequestID, f.Time.UnixNano()}
}

// record notes the outcome for the failures of the given studies, and forgets the failures that are
// no longer recent.
func (d *discardLog) record(recent []transfers.Failure, studies []resend.StudyName, outcome discardOutcome) {
	d.mu.Lock()
	defer d.mu.Unlock()
	outcomes := map[failureKey]discardOutcome{}
	for i := range recent {
		f := &recent[i]
		isDiscarded := f.Study != "" && slices.Contains(studies, resend.StudyName{Server: f.Server, Study: f.Study})
		if key := keyOfFailure(f); isDiscarded {
			outcomes[key] = outcome
		} else if earlier, ok := d.outcomes[key]; ok {
			outcomes[key] = earlier
		}
	}
	d.outcomes = outcomes
}

// mark sets the Discarded field of the failures that are in the log.
func (d *discardLog) mark(failures []transfers.Failure) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range failures {
		if outcome, ok := d.outcomes[keyOfFailure(&failures[i])]; ok {
			failures[i].Discarded = outcome.action
			failures[i].MayHaveArrived = outcome.mayHaveArrived
		}
	}
}

// discardStudies drops or acknowledges the selected studies, and records that for their failures.
func (a *adminHandler) discardStudies(ctx context.Context, s resend.Selection, outcome string) (resend.Selected, error) {
	remove := a.cfg.Backlog.Drop
	if outcome == discardAcknowledged {
		remove = a.cfg.Backlog.Acknowledge
	}
	selected, err := remove(ctx, s)
	if selected.Studies > 0 && a.cfg.Failures != nil {
		recent, _ := a.cfg.Failures("") // Only an unknown server causes an error.
		a.discards.record(recent.Failures, selected.Names, discardOutcome{action: outcome, mayHaveArrived: selected.Uploading+selected.SentElsewhere > 0})
	}
	return selected, err
}
