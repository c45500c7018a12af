package diagnosis

import (
	"fmt"
	"slices"
	"time"

	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/domain/upload"
)

// ServerState says whether images reach a server. Every view shows it, and none derives a state of its own.
type ServerState string

// The values of ServerState. They are part of the API.
const (
	StateKeepsFailing ServerState = "keeps_failing" // some studies fail although others arrive
	StateMayBeOver    ServerState = "may_be_over"   // the last request failed, and no upload will repeat it
	StateQueriesFail  ServerState = "queries_fail"
	StateAtRisk       ServerState = "at_risk" // uploads work only until the token expires
	StateStopped      ServerState = "no"
	StateLastFailed   ServerState = "last_failed" // the last upload failed, which does not yet show that the next will
	StateNoResponse   ServerState = "no_response"
	StateNotShrinking ServerState = "not_shrinking"
	StateCatchingUp   ServerState = "catching_up"
	StateSending      ServerState = "yes"
	StateUnknown      ServerState = "unknown" // nothing has been sent yet
)

// LastUploadFailure is the one rule for whether the last upload has failed, whichever side was at fault. It returns
// the failure of an upload or a job, unless the archive has stored an upload since.
func (s *ServerStatus) LastUploadFailure() *transfers.Failure {
	lastSentAt, _ := time.Parse(time.RFC3339Nano, s.LastSent) // It is zero if nothing was sent.
	if f := s.LastFailedUpload; f != nil && !f.Time.Before(lastSentAt) {
		return f
	}
	return nil
}

// DescribeLastFailure returns the notice about a server whose last upload has failed.
func DescribeLastFailure(s *ServerStatus) Notice {
	f := s.LastFailedUpload
	headline := "The last upload to %s failed. "
	if f.RequestID == "" && f.Job != "" { // None of the job's uploads failed.
		headline = "The last job for %s failed in Orthanc. "
	}
	n := Notice{Servers: []string{s.Name}, Kind: NoticeLastFailed, Cause: f.Cause, Remedy: f.Remedy}
	if f.CauseKind == upload.KindUnreadableResponse { // See addServerReasons.
		n.Reasons = []string{"server " + s.Name + ": " + f.Cause + "; " + f.Advice}
	}
	n.textFor = func(names string, _ time.Time) string { return fmt.Sprintf(headline, names) + asSentence(f.Cause) }
	n.Text = n.textFor(s.Name, time.Time{})
	return n
}

// addLastFailure adds the notice about a failed upload, unless a graver one describes the server. It neither repeats a cause that another notice names, nor
// contradicts one that says to await a retry.
func addLastFailure(notices []Notice, s *ServerStatus) []Notice {
	if s.LastUploadFailure() == nil {
		return notices
	}
	last := DescribeLastFailure(s)
	if state, _ := stateOf(s, append(slices.Clip(notices), last)); state != StateLastFailed {
		return notices
	}
	if slices.ContainsFunc(notices, func(n Notice) bool { return n.Cause == last.Cause }) {
		last.Text = "The last upload to " + s.Name + " failed."
		last.Cause = ""
		last.textFor = nil
	}
	if last.Advice != "" && slices.ContainsFunc(notices, func(n Notice) bool { return n.NoAction }) {
		last.Advice = "if that happens again, " + last.Advice
	}
	return append(notices, last)
}
