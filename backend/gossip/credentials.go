package gossip

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"

	"orthanc-oauth/backend"
)

// credentials returns the credentials that were passed to Serve, or noCredentials before that.
func (g *Gossip) credentials() backend.Credentials { return *g.creds.Load() }

func (g *Gossip) setCredentials(credentials backend.Credentials) { g.creds.Store(&credentials) }

// noCredentials implements backend.Credentials for a node that has not received any from Serve.
// It knows no key and cannot authenticate anything.
type noCredentials struct{}

func (noCredentials) Resolve(string) (backend.FillFunc, bool) { return nil, false }
func (noCredentials) Vet(string, backend.Entry) error         { return nil }
func (noCredentials) MAC(string, ...string) []byte            { return nil }
func (noCredentials) Tell(string) []byte                      { return nil }
func (noCredentials) Hear(string, []byte)                     {}

// plainCredentials implements backend.Credentials for the plain values of Serve(keys, nil).
type plainCredentials struct {
	noCredentials
	keys *keySet
}

// Resolve returns a fill that makes a peer try the next member, and finally request the value itself.
func (p plainCredentials) Resolve(key string) (backend.FillFunc, bool) {
	return func(context.Context) (backend.Seal, error) {
		return nil, &backend.Refusal{Code: "NO-FILL", Reach: backend.Unreachable, Err: errors.New("this member only holds values")}
	}, p.keys.has(key)
}

// MAC returns a hash without a secret, so only the gossip secret protects plain values. A member that
// holds tokens never accepts it.
func (p plainCredentials) MAC(key string, fields ...string) []byte {
	if !p.keys.has(key) {
		return nil
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "plain values 1 %s %q", key, fields))
	return sum[:]
}
