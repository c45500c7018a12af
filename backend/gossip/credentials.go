package gossip

import "orthanc-oauth/backend"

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
