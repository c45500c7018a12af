package backendtest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"orthanc-oauth/backend"
)

// lifetime is the lifetime of a token, unless a script changes it.
const lifetime = time.Hour

// scriptedProvider is an identity provider whose responses a test case controls. It counts the
// requests of all members, for all keys.
type scriptedProvider struct {
	mu      sync.Mutex
	calls   int
	running map[string]int
	peak    int // highest number of concurrent requests for one key
	respond func(ctx context.Context, call int, e backend.Entry) (backend.Entry, error)
}

func newProvider() *scriptedProvider {
	return &scriptedProvider{running: make(map[string]int), respond: grantAtOnce}
}

// grantAtOnce is the default script. It grants a new token without delay.
func grantAtOnce(_ context.Context, _ int, e backend.Entry) (backend.Entry, error) { return e, nil }

// grantAfterLatency returns a script that grants a token after latency, or fails if ctx ends first.
func grantAfterLatency() func(context.Context, int, backend.Entry) (backend.Entry, error) {
	return func(ctx context.Context, _ int, e backend.Entry) (backend.Entry, error) {
		select {
		case <-time.After(latency):
			return e, nil
		case <-ctx.Done():
			return backend.Entry{}, ctx.Err()
		}
	}
}

// refuseWith returns a script that refuses every request.
func refuseWith(refusal backend.Refusal) func(context.Context, int, backend.Entry) (backend.Entry, error) {
	return func(context.Context, int, backend.Entry) (backend.Entry, error) {
		return backend.Entry{}, &refusal
	}
}

// repeatToken returns a script that grants the token of previous again.
func repeatToken(previous backend.Entry) func(context.Context, int, backend.Entry) (backend.Entry, error) {
	return func(_ context.Context, _ int, e backend.Entry) (backend.Entry, error) {
		e.ID = previous.ID
		return e, nil
	}
}

// setScript replaces the provider's behaviour. The script receives the number of the request and a
// new entry, which it may modify and return.
func (p *scriptedProvider) setScript(respond func(ctx context.Context, call int, e backend.Entry) (backend.Entry, error)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.respond = respond
}

// fillOf returns the FillFunc of a key.
func (p *scriptedProvider) fillOf(key string) backend.FillFunc {
	return func(ctx context.Context) (backend.Seal, error) {
		call, respond := p.beginCall(key)
		defer p.endCall(key)
		e, err := respond(ctx, call, backend.Entry{
			ID:    backend.NewID(),
			Value: sealedValue(call),
			TTL:   lifetime,
		})
		if err != nil {
			return nil, err
		}
		return func(gen uint64) backend.Entry {
			e.Gen = gen
			return e
		}, nil
	}
}

func (p *scriptedProvider) beginCall(key string) (int, func(context.Context, int, backend.Entry) (backend.Entry, error)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls++
	p.running[key]++
	p.peak = max(p.peak, p.running[key])
	return p.calls, p.respond
}

func (p *scriptedProvider) endCall(key string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running[key]--
}

func (p *scriptedProvider) callCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.calls
}

func (p *scriptedProvider) peakConcurrency() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.peak
}

// sealedValue returns a stand-in for the nth sealed value. It contains every byte value, to expose
// a backend that interprets, trims or re-encodes values.
func sealedValue(n int) []byte {
	var b strings.Builder
	fmt.Fprintf(&b, "acquisition %d ", n)
	for i := range 512 {
		b.WriteByte(byte(i))
	}
	return []byte(b.String())
}
