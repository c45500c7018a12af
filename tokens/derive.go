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

// identify gives a credential its names and seal, which follow from the root.
func (c *credential) identify(from Credential) (err error) {
	if c.sealer, err = newSealer(from); err == nil {
		c.tag = c.serverOf(originOf(c.origin))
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

// credentialOf returns what a source works with, whose key the backend has been told of.
func (m *Manager) credentialOf(s *Source) *credential {
	c := s.cred.Load()
	if c == nil {
		s.derive()
		c = s.cred.Load()
	}
	if c.served.Load() {
		return c
	}
	m.serving.Lock()
	defer m.serving.Unlock()
	if m.started && !c.served.Load() {
		if err := m.serve(); err != nil {
			m.log.Warn("the fleet could not be told of a server; its tokens are acquired by this instance alone", "server", s.name, "error", err)
		}
	}
	return c
}

// derive derives the keys of those sources that have none yet.
func (m *Manager) derive(sources []*Source, workers int) {
	taskgroup.Each(m.log, "derive key", workers, sources, func(s *Source) {
		if s.cred.Load() == nil && !m.life.Closed() {
			s.derive()
		}
	})
}

// deriveAll does so behind a start. It leaves a core to those who ask.
func (m *Manager) deriveAll(context.Context) {
	m.derive(m.Sources(), max(1, runtime.GOMAXPROCS(0)-1))
	m.serving.Lock()
	defer m.serving.Unlock()
	if err := m.serve(); err != nil {
		m.log.Warn("the fleet could not be told of all servers", "error", err)
	}
}

// serve makes this process take part for all keys that are known. It needs serving.
func (m *Manager) serve() error {
	var told []*credential
	for _, s := range m.Sources() {
		if c := s.cred.Load(); c != nil {
			told = append(told, c)
		}
	}
	err := m.backend.Serve(m.Keys(), m)
	for _, c := range told {
		c.served.Store(true)
	}
	return err
}
