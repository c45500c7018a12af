package tokens

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/tokens/provider"
)

// slowConnectThreshold is how long a node may take to reach the provider before other nodes are
// asked: they still have most of a caller's time. It goes on connecting meanwhile.
const slowConnectThreshold = 3 * time.Second

// connectionReuseWindow is how long a way that is open needs no new attempt: its connection waits for the
// request.
const connectionReuseWindow = 4 * time.Second

// connectAttempt is an attempt to reach a provider, made once for all who wait for it.
type connectAttempt struct {
	stage   atomic.Pointer[string] // what it waits for
	done    chan struct{}          // closed at its end, after which the rest is set
	err     error
	endedAt time.Time
}

// isUsable reports whether the attempt, if there is one, goes on or has succeeded a moment ago.
func (attempt *connectAttempt) isUsable() bool {
	if attempt == nil {
		return false
	}
	select {
	case <-attempt.done:
		return attempt.err == nil && time.Since(attempt.endedAt) < connectionReuseWindow
	default:
		return true
	}
}

// preferConnected returns who is to ask for c's token: of the servers that share it, one whose way is
// open or being opened, else c.
func (c *activeCredential) preferConnected() *activeCredential {
	c.manager.mu.RLock()
	defer c.manager.mu.RUnlock()
	for _, other := range c.manager.keys[c.key] {
		if other.connecting.Load().isUsable() {
			return other
		}
	}
	return c
}

// awaitProviderConnect opens the way to the provider before anything is asked. A way that fails says so by
// the request that follows: only of one that is slow there is something to tell here.
func (c *activeCredential) awaitProviderConnect(ctx context.Context) error {
	attempt := c.joinOrStartConnect()
	timer := time.NewTimer(slowConnectThreshold)
	defer timer.Stop()
	select {
	case <-attempt.done:
		c.connecting.CompareAndSwap(attempt, nil) // the request takes what it has opened
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return waitingError{*attempt.stage.Load(), slowConnectThreshold}.toRefusal(backend.Refusal{Reach: backend.NoWay, Probe: c.probeProvider, Opening: true})
	}
}

// joinOrStartConnect joins the attempt to reach the provider, or begins one.
func (c *activeCredential) joinOrStartConnect() *connectAttempt {
	last := c.connecting.Load()
	if last.isUsable() {
		return last
	}
	attempt := &connectAttempt{done: make(chan struct{}), err: backend.ErrClosed}
	attempt.setStage("DNS")
	if !c.connecting.CompareAndSwap(last, attempt) {
		return c.joinOrStartConnect()
	}
	started := c.manager.tasks.Go("reach provider", func(ctx context.Context) {
		defer close(attempt.done)
		attempt.err = c.provider.Probe(attempt.withStageTrace(ctx))
		attempt.endedAt = time.Now()
	})
	if !started {
		close(attempt.done)
	}
	return attempt
}

func (attempt *connectAttempt) setStage(stage string) { attempt.stage.Store(&stage) }

// withStageTrace has the attempt say what it waits for.
func (attempt *connectAttempt) withStageTrace(ctx context.Context) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		ConnectStart:      func(string, string) { attempt.setStage("TCP") },
		ConnectDone:       func(string, string, error) { attempt.setStage("the proxy") }, // unless TLS begins now
		TLSHandshakeStart: func() { attempt.setStage("TLS") },
		TLSHandshakeDone:  func(tls.ConnectionState, error) { attempt.setStage("the proxy") },
	})
}

// hintsByStage are what an acquisition may wait for, and what helps.
var hintsByStage = map[string]string{
	"DNS":                   netutil.SlowDNS,
	"TCP":                   "check routes, firewall and HttpProxy",
	"TLS":                   "the provider is busy, or a packet size (MTU) on the way is too small",
	"the proxy":             "the proxy takes long to connect to the provider; see its log",
	"the provider's answer": "the provider is slow; see its status page or its log. A token that comes late is used all the same",
}

// waitingError is an acquisition that goes on while somebody is told that it takes long.
type waitingError struct {
	stage  string // a key of slow
	waited time.Duration
}

// Error implements error.
func (w waitingError) Error() string {
	return fmt.Sprintf("waiting for %s for %v, and going on", w.stage, w.waited)
}

// Unwrap makes it a timeout.
func (w waitingError) Unwrap() error { return context.DeadlineExceeded }

func (w waitingError) toRefusal(r backend.Refusal) *backend.Refusal {
	r.Code = string(provider.CodeTimeout)
	r.Err = &provider.Error{Code: provider.CodeTimeout, Reach: provider.Unreachable, Hint: hintsByStage[w.stage], Err: w}
	return &r
}

// stillWaitingError says to a caller that has waited for long enough what the acquisition still waits
// for: here the way to the provider, or its answer to this node or another.
func (c *activeCredential) stillWaitingError() error {
	stage := "the provider's answer"
	if attempt := c.preferConnected().connecting.Load(); attempt.isUsable() {
		stage = *attempt.stage.Load()
	}
	return waitingError{stage, backend.FlightBudget}.toRefusal(backend.Refusal{Reach: backend.NoAnswer})
}

// probeProvider reaches the provider that is at work for the key now: with a renewed CA file
// it is another one. A key that is not configured any more has nothing to look for.
func (c *activeCredential) probeProvider(ctx context.Context) error {
	current, ok := c.manager.credentialForKey(c.key)
	if !ok {
		return nil
	}
	attempt := current.preferConnected().joinOrStartConnect()
	select {
	case <-attempt.done:
		return attempt.err
	case <-ctx.Done():
		return ctx.Err()
	}
}
