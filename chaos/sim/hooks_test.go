//go:build chaos

package sim

import (
	"context"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/gossip"
)

// What the simulation sees of the code under test stands in this file: which
// acquisition came to which instance, and what became of it there.

// fillAttempt is one run of a fill, carried in its context down to the provider.
type (
	fillAttempt struct {
		grant *tokenGrant
		began time.Duration
	}
	fillAttemptKey struct{}
)

func (in *nodeInstance) observeFill(k int, fill backend.FillFunc) backend.FillFunc {
	return func(ctx context.Context) (backend.Seal, error) {
		w, a := in.node.w, &fillAttempt{began: in.node.w.now()}
		seal, err := fill(context.WithValue(ctx, fillAttemptKey{}, a))
		if err != nil {
			w.recordFill(in, k, a, backend.Entry{}, err)
			return nil, err
		}
		return func(gen uint64) backend.Entry {
			e := seal(gen)
			w.recordFill(in, k, a, e, nil)
			return e
		}, nil
	}
}

func (in *nodeInstance) keyIndex(key string) int {
	for k, s := range in.clients {
		if s[0].source.Key() == key {
			return k
		}
	}
	return -1
}

// observedCredentials is what the instance serves with.
type observedCredentials struct {
	backend.Credentials
	in *nodeInstance
}

// Resolve notes what the fills of this instance as a leader bring.
func (c observedCredentials) Resolve(key string) (backend.FillFunc, bool) {
	fill, ok := c.Credentials.Resolve(key)
	if !ok {
		return nil, false
	}
	return c.in.observeFill(c.in.keyIndex(key), fill), true
}

// Vet sees every entry that a peer hands over.
func (c observedCredentials) Vet(key string, e backend.Entry) error {
	if err := c.Credentials.Vet(key, e); err != nil {
		return err
	}
	c.in.node.w.recordCopy(c.in, e)
	return nil
}

// observeChange sees every change that the instance's backend tells of.
func (in *nodeInstance) observeChange(key string, c backend.Change) {
	in.node.w.recordFloor(in, in.keyIndex(key), c.Floor)
}

// observedBackend stands between the tokens and their backend and notes what passes.
type observedBackend struct {
	*gossip.Member
	in *nodeInstance
}

// Serve implements backend.Backend.
func (s observedBackend) Serve(keys []string, credentials backend.Credentials) error {
	return s.Member.Serve(keys, observedCredentials{credentials, s.in})
}

// Fill implements backend.Backend.
func (s observedBackend) Fill(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error) {
	if want.Refused != nil {
		s.in.node.w.recordRejectionReport(s.in, want.Stale.ID)
	}
	return s.Member.Fill(ctx, key, want, s.in.observeFill(s.in.keyIndex(key), fill))
}

// Delete implements backend.Backend.
func (s observedBackend) Delete(ctx context.Context, key string) (bool, error) {
	s.in.node.w.recordDeleteStart(s.in.keyIndex(key))
	return s.Member.Delete(ctx, key)
}

// Clear implements backend.Backend.
func (s observedBackend) Clear(ctx context.Context) error {
	for k := range s.in.clients {
		s.in.node.w.recordDeleteStart(k)
	}
	return s.Member.Clear(ctx)
}
