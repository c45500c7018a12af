package backendtest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"orthanc-oauth/backend"
)

// lifetime is what an acquisition lives unless a script says otherwise.
const lifetime = time.Hour

// scriptedProvider is a scripted identity provider. It counts what it is asked, over
// all keys and members.
type scriptedProvider struct {
	mu      sync.Mutex
	calls   int
	running map[string]int
	peak    int // calls of one key at the same time
	respond func(ctx context.Context, call int, e backend.Entry) (backend.Entry, error)
}

func newProvider() *scriptedProvider {
	return &scriptedProvider{running: make(map[string]int), respond: grantAtOnce}
}

// grantAtOnce answers at once.
func grantAtOnce(_ context.Context, _ int, e backend.Entry) (backend.Entry, error) { return e, nil }

// grantAfterLatency answers after latency, or fails with the flight's context.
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

// refuseWith answers no.
func refuseWith(refusal backend.Refusal) func(context.Context, int, backend.Entry) (backend.Entry, error) {
	return func(context.Context, int, backend.Entry) (backend.Entry, error) {
		return backend.Entry{}, &refusal
	}
}

// repeatToken answers with the bytes of an acquisition.
func repeatToken(previous backend.Entry) func(context.Context, int, backend.Entry) (backend.Entry, error) {
	return func(_ context.Context, _ int, e backend.Entry) (backend.Entry, error) {
		e.ID = previous.ID
		return e, nil
	}
}

// setScript replaces the provider's behaviour.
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
			Stamp: backend.Stamp{ID: backend.NewID()},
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

// sealedValue stands for a sealed value: every byte occurs, so that a backend that
// interprets, trims or re-encodes values is found out.
func sealedValue(n int) []byte {
	var b strings.Builder
	fmt.Fprintf(&b, "acquisition %d ", n)
	for i := range 512 {
		b.WriteByte(byte(i))
	}
	return []byte(b.String())
}
