package admin

import (
	"time"

	"orthanc-oauth/internal/app/catchup"
	"orthanc-oauth/internal/app/dicomweb"
	"orthanc-oauth/internal/app/transfers"
)

// This file decides where an instance without a list of unsent studies gives the advice of package catchup.
// Fixing the cause of a failed upload sends nothing there.

// keepsList reports whether an instance lists its unsent studies. The backlog is nil in a sidecar.
func keepsList(backlog Backlog) bool {
	if backlog == nil {
		return false
	}
	capabilities := backlog.Capabilities()
	return capabilities.TracksFailedJobs || !capabilities.Known
}

// ThenAdvise returns advice followed by a further step. Either may be empty.
func ThenAdvise(advice, next string) string {
	if advice == "" || next == "" {
		return advice + next
	}
	return advice + "; then " + next
}

// adviseOnMissingStudies returns the advice for the server's failed uploads.
func (f serverFacts) adviseOnMissingStudies() string {
	advice := catchup.Advice{Server: f.server.Name, IsForSidecar: f.isSidecar}
	if failure := f.server.LastFailedUpload; failure != nil {
		advice.FailedAt = failure.Time
	}
	return advice.String()
}

// completeFailedUpload adds the advice to the server's last failed upload. It sets AdviceOnMissingStudies
// unless an upload has succeeded since, because a later failure of a query loses no image.
func (f serverFacts) completeFailedUpload() {
	s := f.server
	if f.hasList || s.LastFailedUpload == nil {
		return
	}
	advice := f.adviseOnMissingStudies()
	failure := *s.LastFailedUpload
	failure.Advice = ThenAdvise(failure.Advice, advice)
	s.LastFailedUpload = &failure
	lastSentAt, _ := time.Parse(time.RFC3339Nano, s.LastSent) // It is zero if nothing was sent.
	if !failure.Time.Before(lastSentAt) {
		s.AdviceOnMissingStudies = advice
	}
}

// adviseOnFailedUploads adds the advice to the failed uploads among failures, which start with the newest.
// The failures of a server share one command as far as its period covers them, so that reports can group them.
func adviseOnFailedUploads(failures []transfers.Failure, backlog Backlog) {
	if keepsList(backlog) {
		return
	}
	// A period is rounded down to whole days, and a study is stored some time before its upload fails.
	const covered = catchup.Period - 48*time.Hour
	shared := map[string]catchup.Advice{}
	for i, failure := range failures {
		if failure.Operation != dicomweb.OpStore {
			continue
		}
		advice, exists := shared[failure.Server]
		if !exists || advice.FailedAt.Sub(failure.Time) > covered {
			advice = catchup.Advice{Server: failure.Server, FailedAt: failure.Time, IsForSidecar: backlog == nil}
			shared[failure.Server] = advice
		}
		failures[i].Advice = ThenAdvise(failure.Advice, advice.String())
	}
}
