package node

import (
	"cmp"
	"context"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/util/taskgroup"
)

// outageRetryInterval is longer than a token request and a probe together, so a server has one retry at a time.
const outageRetryInterval = time.Minute

// retryAfterOutages repeats the token requests and the queries that have failed in an outage. On a quiet site, their
// alarm would otherwise last until the next request. Any other result ends the retries, so an idle site requests no token.
func (n *Node) retryAfterOutages(ctx context.Context) {
	for taskgroup.Sleep(ctx, outageRetryInterval) {
		for _, s := range n.currentState().servers {
			n.tasks.Go("retry after an outage", s.retryAfterOutage)
		}
	}
}

func (s *serverState) retryAfterOutage(ctx context.Context) {
	proxy, name := s.node.proxy, s.conf.Name
	record := proxy.Record(name)
	needsProbe := record.MayRecover
	status := s.tokenStatus(record)
	if p := cmp.Or(problem.FromTokenStatus(status), record.NoToken); p != nil && transfers.IsOutage(p) {
		if status.RetryIn > 0 {
			return
		}
		if _, err := s.source.Token(ctx); err != nil {
			return
		}
		if s.source.Status().LastError == "" {
			proxy.RecordToken(name) // Otherwise the alarm would return when this token expires.
		} else if record.NoToken != nil { // The archive has rejected the cached token, and only another rejection replaces it.
			needsProbe = true
		}
	}
	if !needsProbe || s.probedFailureAt.Load() == record.LastFailureAt || proxy.AreQueriesPaused(name) {
		return
	}
	if f := proxy.ProbeQuietly(ctx, name).Failure; f == nil || !transfers.IsOutage(f) {
		s.probedFailureAt.Store(record.LastFailureAt)
	}
}
