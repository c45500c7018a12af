package admin

import (
	"crypto/rand"
	"crypto/sha256"
	"slices"
	"sync"
	"time"
)

// How long a link waits for its one use, and a browser is let in.
const (
	linkLifetime    = time.Minute
	sessionLifetime = 8 * time.Hour // a shift
)

// maxSessions bounds what is remembered, of links as of sessions. It takes an operator's
// token to make one; the oldest ends early.
const maxSessions = 64

// sessionStore are those of one admin token. The first to open a link has a session. The zero
// value is ready.
type sessionStore struct {
	mu     sync.Mutex
	links  secretList
	active secretList
}

// secretList are random texts that count for a while, the oldest first.
type secretList []expiringSecret

type expiringSecret struct {
	digest    [sha256.Size]byte
	expiresAt time.Time
}

// generate returns a new text that counts for so long.
func (e *secretList) generate(lifetime time.Duration) string {
	secret := rand.Text()
	*e = append((*e)[max(0, len(*e)+1-maxSessions):], expiringSecret{sha256.Sum256([]byte(secret)), time.Now().Add(lifetime)})
	return secret
}

// matchesUnexpired returns the test for a text that still counts.
func matchesUnexpired(secret string) func(expiringSecret) bool {
	digest := sha256.Sum256([]byte(secret))
	return func(e expiringSecret) bool { return e.digest == digest && time.Now().Before(e.expiresAt) }
}

// newLink returns a code that opens one session within a minute.
func (s *sessionStore) newLink() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.links.generate(linkLifetime)
}

// redeemLink takes a code of newLink's and returns a new session, or false.
func (s *sessionStore) redeemLink(code string) (session string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.ContainsFunc(s.links, matchesUnexpired(code)) {
		return "", false
	}
	s.links = slices.DeleteFunc(s.links, matchesUnexpired(code))
	return s.active.generate(sessionLifetime), true
}

func (s *sessionStore) hasSession(session string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.active, matchesUnexpired(session))
}

func (s *sessionStore) endSession(session string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.active = slices.DeleteFunc(s.active, matchesUnexpired(session))
}
