//go:build chaos

package sim

import (
	"time"

	"orthanc-oauth/tokens/provider"
)

// checkStatusAfterSuccess checks the source of a request that has succeeded. The source may still report a refusal
// of its client, and the failure of a renewal that is due, because only the next token request can end those.
func (w *simWorld) checkStatusAfterSuccess(request *clientRequest) {
	status := request.in.clients[request.key][request.to].source.Status()
	if status.LastError == "" || status.LastError == provider.CodeCredentials || status.RefreshIn == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	isFaultFree := len(w.judge.faultsInEffect(request.startedAt))+len(w.judge.faultsInEffect(w.now())) == 0
	if server := w.servers[request.key][request.to]; isFaultFree && !request.in.dead && len(server.rejections) == 0 {
		w.judge.addViolation(recovered, "%v still reports %s for %v, which accepts its token: %s", request.in, status.LastError, server, status.Cause)
	}
}

// introspectionScenario returns a scenario in which both servers check tokens at the provider, and so reject
// them for as long as change makes the provider fail.
func introspectionScenario(name string, change func(p *fakeProvider)) tokenScenario {
	return tokenScenario{
		name: name, o: healthyFleet(4).withLifetime(time.Hour), grants: 2,
		play: func(w *simWorld) {
			time.Sleep(10 * time.Second)
			w.withFault("introspection", true, 20*time.Second, func() func() {
				restore := w.changeIdPTemporarily(change)
				accept := w.startRejectingAll(0)
				return func() { restore(); accept() }
			})
			time.Sleep(time.Minute)
		},
		expect: expectRecovery(45 * time.Second), summary: summarizeServers,
	}
}
