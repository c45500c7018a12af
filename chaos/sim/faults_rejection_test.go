//go:build chaos

package sim

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// rejectTokenFault returns a fault in which one server of a key rejects the current token in the
// given style, while change is applied to the provider.
func rejectTokenFault(style rejectionStyle, change func(p *fakeProvider)) func(*simWorld, *rand.Rand) (string, func()) {
	return func(w *simWorld, r *rand.Rand) (string, func()) {
		k, n := r.IntN(w.o.keys), r.IntN(serversPerKey)
		g := w.currentGrant(k)
		if g == nil {
			return "nothing", noUndo
		}
		s := w.servers[k][n]
		w.setServerStyle(s, style)
		undo, restore := w.startRejecting(k, n, rejectOnly(g)), w.changeIdPTemporarily(change)
		return fmt.Sprintf("%v %v", s, g), func() { undo(); restore(); w.setServerStyle(s, unauthorized) }
	}
}

// rejectAllFault returns a fault in which count servers of a key reject every token.
func rejectAllFault(count int) func(*simWorld, *rand.Rand) (string, func()) {
	return func(w *simWorld, r *rand.Rand) (string, func()) {
		k, n := r.IntN(w.o.keys), r.IntN(serversPerKey)
		var undo []func()
		for i := range count {
			undo = append(undo, w.startRejecting(k, (n+i)%serversPerKey, rejectEverything))
		}
		return fmt.Sprintf("%d of key %d from %d on", count, k, n), func() {
			for _, f := range undo {
				f()
			}
		}
	}
}

// lateAcceptanceFault makes one or both servers of a key accept each token only some seconds after
// its grant.
func lateAcceptanceFault(w *simWorld, r *rand.Rand) (string, func()) {
	k, n, lag := r.IntN(w.o.keys), r.IntN(serversPerKey), time.Duration(1000+r.IntN(12_000))*time.Millisecond
	undo := []func(){w.startRejecting(k, n, w.rejectYoungerThan(lag))}
	if r.IntN(2) == 0 {
		undo = append(undo, w.startRejecting(k, 1-n, w.rejectYoungerThan(lag)))
	}
	return fmt.Sprintf("%d of key %d from %d on by %v", len(undo), k, n, lag), func() {
		for _, f := range undo {
			f()
		}
	}
}

// ambiguousRevocationFault returns a fault in which the provider revokes a token and the servers
// reject it in the given style instead of with a 401.
func ambiguousRevocationFault(style rejectionStyle) func(*simWorld, *rand.Rand) (string, func()) {
	return func(w *simWorld, r *rand.Rand) (string, func()) {
		k := r.IntN(w.o.keys)
		w.setRejectionStyle(k, style)
		w.revokeKey(k)
		return fmt.Sprintf("key %d", k), func() { w.setRejectionStyle(k, unauthorized) }
	}
}

// singleTokenFault makes the provider keep only one live token per client.
func singleTokenFault(w *simWorld, _ *rand.Rand) (string, func()) {
	w.setIdP(func(p *fakeProvider) { p.singleToken = true })
	return "", func() { w.setIdP(func(p *fakeProvider) { p.singleToken, p.singleTokenUntil = false, w.now() }) }
}

// changeIdPTemporarily applies change to the provider. The returned function restores the failure
// mode, the latency and the number of caches. It leaves a setting alone if another fault has
// changed it since.
func (w *simWorld) changeIdPTemporarily(change func(p *fakeProvider)) (restore func()) {
	var changed fakeProvider
	w.setIdP(func(p *fakeProvider) { change(p); changed = *p })
	return func() {
		w.setIdP(func(p *fakeProvider) {
			if p.failure == changed.failure {
				p.failure = idpFailure{}
			}
			if p.latency == changed.latency {
				p.latency = w.o.latency
			}
			if p.caches == changed.caches {
				p.caches = 0
			}
			p.unreachable = p.unreachable && !changed.unreachable
		})
	}
}

// recentlySingleToken reports whether the provider keeps only one live token per client, or did so
// shortly before began. A request may then be rejected twice.
func (p *fakeProvider) recentlySingleToken(began time.Duration) bool {
	return p.singleToken || p.singleTokenUntil > 0 && began < p.singleTokenUntil+faultTail
}
