package tokens

import (
	"context"
	"net/url"
	"runtime"

	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/taskgroup"
)

// The key of a credential takes 0.13 s of a core (see Root), and is needed when its token
// is first asked for. So a start waits for none: each is derived behind it, or by the
// first who asks.

// deriveKeys gives a credential its names and seal, which follow from the root.
func (c *activeCredential) deriveKeys(from Credential) (err error) {
	if c.tokenSealer, err = newSealer(from); err == nil {
		c.serverID = c.serverIDOf(originOf(c.origin))
	}
	return err
}

// originOf is how a URL's origin is named, "" for none.
func originOf(u *url.URL) string {
	if u == nil {
		return ""
	}
	return netutil.Origin(u)
}

// readyCredential returns what a source works with, whose key the backend has been told of.
func (m *Manager) readyCredential(s *Source) *activeCredential {
	c := s.cred.Load()
	if c == nil {
		s.deriveKeysOnce()
		c = s.cred.Load()
	}
	if c.registered.Load() {
		return c
	}
	m.registerMu.Lock()
	defer m.registerMu.Unlock()
	if m.started && !c.registered.Load() {
		if err := m.registerKeysLocked(); err != nil {
			m.log.Warn("the fleet could not be told of a server; its tokens are acquired by this instance alone", "server", s.name, "error", err)
		}
	}
	return c
}

// deriveKeys derives the keys of those sources that have none yet.
func (m *Manager) deriveKeys(sources []*Source, workers int) {
	taskgroup.Each(m.log, "derive key", workers, sources, func(s *Source) {
		if s.cred.Load() == nil && !m.tasks.Closed() {
			s.deriveKeysOnce()
		}
	})
}

// deriveKeysInBackground does so behind a start. It leaves a core to those who ask.
func (m *Manager) deriveKeysInBackground(context.Context) {
	m.deriveKeys(m.Sources(), max(1, runtime.GOMAXPROCS(0)-1))
	m.registerMu.Lock()
	defer m.registerMu.Unlock()
	if err := m.registerKeysLocked(); err != nil {
		m.log.Warn("the fleet could not be told of all servers", "error", err)
	}
}

// registerKeysLocked makes this process take part for all keys that are known. It needs serving.
func (m *Manager) registerKeysLocked() error {
	var registered []*activeCredential
	for _, s := range m.Sources() {
		if c := s.cred.Load(); c != nil {
			registered = append(registered, c)
		}
	}
	err := m.backend.Serve(m.Keys(), m)
	for _, c := range registered {
		c.registered.Store(true)
	}
	return err
}
