package node

import (
	"context"

	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/app/proxy"
	"orthanc-oauth/internal/app/transfers"
	"orthanc-oauth/tokens"
)

// An idle instance makes no request that would show the end of an outage. A successful check therefore
// ends the alarm, and the doctor, which may run on every instance during an outage, raises none.

// probe tries a server's token on the archive, for an operator's test.
func (n *Node) probe(ctx context.Context, name string) proxy.ProbeResult {
	result := n.proxy.Probe(ctx, name)
	n.endOutageIfIdle(ctx, name, result)
	return result
}

// endOutageIfIdle accepts a successful query in place of an upload, if there is nothing to upload.
func (n *Node) endOutageIfIdle(ctx context.Context, name string, probe proxy.ProbeResult) {
	if !probe.Accepted || !n.proxy.Record(name).Archive.Fails() {
		return
	}
	for _, s := range n.assess(ctx).Servers {
		if s.Name == name && s.Problem != nil && s.Problem.MayBeOver {
			n.proxy.EndOutage(name)
		}
	}
}

// tokenForDoctor returns a token of the current secret, because one of an earlier secret proves nothing.
func (s *serverState) tokenForDoctor(ctx context.Context) (tokens.Token, error) {
	hadError := s.tokenStatus(s.node.proxy.Record(s.conf.Name)).LastError != ""
	token, err := s.source.Proven(ctx)
	if err != nil && !hadError {
		s.doctorsFailure.Store(new(s.source.Status()))
	}
	return token, err
}

// tokenStatus returns the status of the source, without an outage of the identity provider that only the
// doctor has met.
func (s *serverState) tokenStatus(record transfers.Record) tokens.SourceStatus {
	status := s.source.Status()
	doctors := s.doctorsFailure.Load()
	isUnchanged := doctors != nil && doctors.Fills == status.Fills && doctors.Generation == status.Generation
	isOutage := status.LastError != "" && transfers.IsOutage(problem.FromTokenStatus(status))
	if isUnchanged && isOutage && record.NoToken == nil {
		status.LastError = ""
		status.Cause = ""
		status.Hint = ""
	}
	return status
}
