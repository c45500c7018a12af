package node

import (
	"context"
	"maps"
	"sync"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/proxy"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/tokens"
)

// An idle instance makes no upload that would show the end of an outage. A successful check therefore
// ends the alarm, and the doctor, which may run on every instance during an outage, raises none.

// probe tries a server's token on the archive, for an operator's test.
func (n *Node) probe(ctx context.Context, name string) proxy.ProbeResult {
	result := n.proxy.Probe(ctx, name)
	if n.mayEndOutage(name, result) {
		n.endIdleOutages(n.assess(ctx), map[string]bool{name: true})
	}
	return result
}

// mayEndOutage reports whether a probe has succeeded although the server counts as failing.
func (n *Node) mayEndOutage(name string, probe proxy.ProbeResult) bool {
	return probe.Accepted && n.proxy.Record(name).Archive.Fails()
}

// endIdleOutages accepts a successful query to the responding servers in place of an upload, if there is
// nothing to upload. It reports whether it has done so for any server.
func (n *Node) endIdleOutages(assessment diagnosis.Assessment, responding map[string]bool) (hasEnded bool) {
	for _, s := range assessment.Servers {
		if responding[s.Name] && s.Problem != nil && s.Problem.MayBeOver {
			n.proxy.EndOutage(s.Name)
			hasEnded = true
		}
	}
	return hasEnded
}

// probeRound lets the checks of one doctor run share an assessment. An assessment covers all servers, so
// one for each server would cost time and memory in proportion to the square of their number. It is
// made after all probes, because a probe can end an outage.
type probeRound struct {
	node     *Node
	finished chan struct{} // closed when no server is pending

	mu         sync.Mutex
	pending    int             // the number of servers whose check may still send a probe
	responding map[string]bool // the failing servers whose probe has succeeded

	assessOnce sync.Once
	assessment diagnosis.Assessment
}

func newProbeRound(n *Node, servers int) *probeRound {
	r := &probeRound{node: n, finished: make(chan struct{}), pending: servers, responding: map[string]bool{}}
	if servers == 0 {
		close(r.finished)
	}
	return r
}

func (r *probeRound) recordProbe(name string, probe proxy.ProbeResult) {
	if r.node.mayEndOutage(name, probe) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.responding[name] = true
	}
}

// finishServer must be called once for each server, whether or not it was probed.
func (r *probeRound) finishServer() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pending--
	if r.pending == 0 {
		close(r.finished)
	}
}

// awaitAssessment waits until all servers have finished or ctx is done, and returns the shared assessment.
func (r *probeRound) awaitAssessment(ctx context.Context) diagnosis.Assessment {
	select {
	case <-r.finished:
	case <-ctx.Done():
	}
	r.assessOnce.Do(func() {
		r.mu.Lock()
		responding := maps.Clone(r.responding)
		r.mu.Unlock()
		r.assessment = r.node.assess(ctx)
		if r.node.endIdleOutages(r.assessment, responding) {
			r.assessment = r.node.assess(ctx)
		}
	})
	return r.assessment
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
