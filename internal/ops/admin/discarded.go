package admin

import (
	"context"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/util/hint"
)

// discardLog remembers the failures whose study an operator has dropped or acknowledged as lost.
// The backlog forgets such a study, so its failures would otherwise look like those of a delivered
// one. The log never has more outcomes than the list of recent failures has entries.
type discardLog struct {
	mu       sync.Mutex
	outcomes map[failureKey]upload.Fate
	// lateDrops has the last transfers.MaxFailures studies that were dropped during an upload. They join the recent
	// failures, because that upload may succeed, and then leaves no trace of its own.
	lateDrops []transfers.Failure
}

type failureKey struct {
	server, requestID string
	unixNano          int64
}

func keyOfFailure(f *transfers.Failure) failureKey {
	return failureKey{f.Server, f.RequestID, f.Time.UnixNano()}
}

// record notes the outcome for the failures of the selected studies, and forgets the failures that are
// no longer recent.
func (d *discardLog) record(recent []transfers.Failure, selected resend.Selected, outcome upload.Fate) {
	d.mu.Lock()
	defer d.mu.Unlock()
	outcomes := map[failureKey]upload.Fate{}
	for i := range recent {
		f := &recent[i]
		// The proxy's list reports the fate of its failures by itself.
		isDiscarded := f.Listing == nil && f.Study != "" && slices.Contains(selected.Names, resend.StudyName{Server: f.Server, Study: f.Study})
		if key := keyOfFailure(f); isDiscarded {
			outcomes[key] = outcome
		} else if earlier, ok := d.outcomes[key]; ok {
			outcomes[key] = earlier
		}
	}
	d.outcomes = outcomes
	for _, name := range slices.Concat(selected.Uploading, selected.SentElsewhere) {
		d.lateDrops = append(d.lateDrops, transfers.Failure{
			Time: time.Now().UTC(), Server: name.Server, Study: name.Study, Operation: dicomweb.OpStore, Side: problem.SideCaller,
			Discarded: upload.FateDropped, MayHaveArrived: true,
			Cause: "the study was dropped while an upload was under way", Advice: "check whether the archive has the study",
		})
	}
	d.lateDrops = d.lateDrops[max(0, len(d.lateDrops)-transfers.MaxFailures):]
}

// apply marks the discarded failures, and adds the late drops of a server, or of all if that is "". The newest comes first.
func (d *discardLog) apply(failures []transfers.Failure, server string) []transfers.Failure {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range failures {
		f := &failures[i]
		if outcome, ok := d.outcomes[keyOfFailure(f)]; ok {
			f.Discarded = outcome
		}
		if !f.Unsent && slices.ContainsFunc(d.lateDrops, func(drop transfers.Failure) bool { return beganBefore(f, &drop) }) {
			f.Discarded = upload.FateDropped
			f.MayHaveArrived = true
		}
		if f.Discarded == upload.FateDropped || f.Discarded == upload.FateAcknowledged { // The advice may be to send the study again.
			f.Remedy = hint.Remedy{}
		}
	}
	for _, drop := range d.lateDrops {
		if server == "" || server == drop.Server {
			failures = append(failures, drop)
		}
	}
	slices.SortStableFunc(failures, func(a, b transfers.Failure) int { return b.Time.Compare(a.Time) })
	return failures
}

// beganBefore reports whether a failure belongs to the study of a drop, and its upload had begun by then.
func beganBefore(f, drop *transfers.Failure) bool {
	beganAt := f.Time.Add(-time.Duration(f.Millis) * time.Millisecond)
	return f.Server == drop.Server && f.Study == drop.Study && !beganAt.After(drop.Time)
}

// discardStudies drops or acknowledges the selected studies, and records that for their failures.
func (a *adminHandler) discardStudies(ctx context.Context, s resend.Selection, outcome upload.Fate) (resend.Selected, error) {
	remove := a.cfg.Backlog.Drop
	if outcome == upload.FateAcknowledged {
		remove = a.cfg.Backlog.Acknowledge
	}
	selected, err := remove(ctx, s)
	if selected.Studies > 0 && a.cfg.Failures != nil {
		recent, _ := a.cfg.Failures("") // Only an unknown server causes an error.
		a.discards.record(recent.Failures, selected, outcome)
	}
	return selected, err
}
