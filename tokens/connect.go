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
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens/provider"
)

// slowConnectThreshold is how long a node may take to connect to the provider before other nodes
// are asked to try. That leaves them most of the caller's time. The node keeps connecting
// meanwhile.
const slowConnectThreshold = 3 * time.Second

// connectionReuseWindow is how long a successful connection attempt stays usable. The provider
// client keeps the opened connection for the next token request, so no new attempt is needed during
// this time.
const connectionReuseWindow = 4 * time.Second

// connectAttempt is an attempt to connect to the provider, shared by all callers that wait for it.
type connectAttempt struct {
	stage   atomic.Pointer[string] // the current step, a key of hintsByStage
	done    chan struct{}          // closed when the attempt ends; err and endedAt are valid from then on
	err     error
	endedAt time.Time

	ambiguity atomic.Pointer[netutil.ProxyAmbiguity] // nil unless the proxy variables are ambiguous
}

// isUsable reports whether the attempt, which may be nil, is still running or has just succeeded.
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

// preferConnected returns the credential that should request c's token. Among the servers that
// share the token, it prefers one whose connection to the provider is open or being opened.
// Otherwise it returns c.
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

// preconnect connects to the provider ahead of the token request. It returns an error only if
// connecting is slow or ctx ends. If connecting fails, it returns nil, and the token request that
// follows reports the failure.
func (c *activeCredential) preconnect(ctx context.Context) error {
	attempt := c.joinOrStartConnect()
	select {
	case <-attempt.done:
		c.connecting.CompareAndSwap(attempt, nil) // the token request consumes the connection
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(slowConnectThreshold):
		return attempt.waitingErrorAfter(slowConnectThreshold).toRefusal(backend.Refusal{Reach: backend.Unreachable, Probe: c.awaitSlowConnection, Opening: true})
	}
}

// awaitSlowConnection is probeProvider after a slow attempt. Its error has the code of the failure,
// which replaces that of the timeout.
func (c *activeCredential) awaitSlowConnection(ctx context.Context) error {
	if err := c.probeProvider(ctx); err != nil {
		return toRefusal(err, nil)
	}
	return nil
}

// joinOrStartConnect returns the usable connection attempt, or starts a new one.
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
	started := c.manager.tasks.Go("connect to provider", func(ctx context.Context) {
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

func (attempt *connectAttempt) waitingErrorAfter(waited time.Duration) waitingError {
	return waitingError{stage: *attempt.stage.Load(), waited: waited, ambiguity: attempt.ambiguity.Load()}
}

// withStageTrace returns a context whose HTTP trace keeps the attempt's stage up to date.
func (attempt *connectAttempt) withStageTrace(ctx context.Context) context.Context {
	ctx = netutil.WithAmbiguityTrace(ctx, attempt.ambiguity.Store)
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		ConnectStart:      func(string, string) { attempt.setStage("TCP") },
		ConnectDone:       func(string, string, error) { attempt.setStage("the proxy") }, // overwritten if a TLS handshake follows at once
		TLSHandshakeStart: func() { attempt.setStage("TLS") },
		TLSHandshakeDone:  func(tls.ConnectionState, error) { attempt.setStage("the proxy") },
	})
}

// hintsByStage maps each step that an acquisition may wait for to advice for the operator.
var hintsByStage = map[string]hint.Hint{
	"DNS":                              hint.New(netutil.SlowDNS, ""),
	"TCP":                              hint.New("the connection to the identity provider is not established yet", "check the network route, the firewall and HttpProxy"),
	"TLS":                              hint.New("the identity provider is overloaded, or the network drops large packets", "check the provider's status and the MTU of the route"),
	"the proxy":                        hint.New("the HTTP proxy is slow to connect to the identity provider", "check the proxy's log"),
	"the identity provider's response": hint.New("the identity provider is slow, or the HTTP proxy if you use one", "check its status page or its log. If the token arrives late, it will still be used"),
}

// waitingError tells a caller that an acquisition is slow. The acquisition itself continues.
type waitingError struct {
	stage     string // a key of hintsByStage
	waited    time.Duration
	ambiguity *netutil.ProxyAmbiguity // may be nil
}

// Error implements error.
func (w waitingError) Error() string {
	return fmt.Sprintf("still waiting for %s after %v", w.stage, w.waited)
}

// Unwrap makes the error match context.DeadlineExceeded.
func (w waitingError) Unwrap() error { return context.DeadlineExceeded }

// toRefusal completes r with the timeout code, and with a cause that carries the hint for w's
// stage. The Reach of r decides which nodes back off. The Reach of the cause is always Unreachable,
// and plays no part in that decision.
func (w waitingError) toRefusal(r backend.Refusal) *backend.Refusal {
	r.Code = string(provider.CodeTimeout)
	h := hintsByStage[w.stage]
	if w.ambiguity != nil {
		h = h.WithStep(w.ambiguity.String())
	}
	r.Err = (&provider.Error{Code: provider.CodeTimeout, Reach: provider.Unreachable, Err: w}).WithHint(h)
	return &r
}

// stillWaitingError returns the error for a caller that timed out. It names the step that the
// acquisition is waiting for: this node's connection to the provider, or the provider's response to
// this node or another.
func (c *activeCredential) stillWaitingError() error {
	waiting := waitingError{stage: "the identity provider's response", waited: backend.FlightBudget}
	if attempt := c.preferConnected().connecting.Load(); attempt.isUsable() {
		waiting = attempt.waitingErrorAfter(backend.FlightBudget)
	}
	return waiting.toRefusal(backend.Refusal{Reach: backend.Unanswered})
}

// probeProvider checks whether the provider is reachable. It uses the key's current credential,
// which is no longer c after a change such as a renewed CA file. It returns nil if the key is no
// longer configured.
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
