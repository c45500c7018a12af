package tokens

import (
	"errors"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens/provider"
)

// A Source has one origin for its whole life, so a request that stays with its source cannot take a
// token to another origin. If its server is replaced, moved or removed, the source is no longer
// current. New calls then go to its successor, which is the current source of its name.

var (
	errNotConfigured = errors.New("it is not configured")
	errMoved         = errors.New("the server's URL has another origin now")

	hintNotConfigured = hint.New("the server was removed, or never added", "the calling program must add it with Manager.SetServer")
	hintMoved         = hint.New("a Source does not know to which address its token is sent", "the calling program must look it up again with Manager.Source, or use Manager.Client")
)

func newUsageError(server string, err error, h hint.Hint) *Error {
	e := &Error{Code: provider.CodeConfigInvalid, Server: server, Err: err}
	e.setHint(h)
	return e
}

// currentSource is Manager.Source with an error for a name that is not configured.
func (m *Manager) currentSource(name string) (*Source, error) {
	s, ok := m.Source(name)
	if !ok {
		return nil, newUsageError(name, errNotConfigured, hintNotConfigured)
	}
	return s, nil
}

// successor returns the source that serves new calls of s, which is usually s itself. It does not follow
// a move to another origin, because the caller may still send the token to the old one.
func (s *Source) successor() (*Source, error) {
	if s.isCurrent.Load() {
		return s, nil
	}
	next, err := s.manager.currentSource(s.name)
	if err == nil && originOf(next.origin) != originOf(s.origin) {
		return nil, newUsageError(s.name, errMoved, hintMoved)
	}
	return next, err
}

// makeCurrentLocked prepares s to be the source of its name in place of previous, which may be nil. The
// caller holds m.mu.
func (m *Manager) makeCurrentLocked(s, previous *Source) {
	if previous != nil {
		previous.isCurrent.Store(false)
	}
	s.mu.Lock()
	s.setCachedLocked(nil) // A source that is put back has missed the deletes in between.
	s.mu.Unlock()
	s.metrics.Store(m.metrics.forServer(s.name))
	s.configChanged.Store(previous != nil)
	s.isCurrent.Store(true)
}
