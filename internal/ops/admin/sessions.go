package admin

import (
	"crypto/rand"
	"crypto/sha256"
	"slices"
	"sync"
	"time"
)

// How long a login link and a browser session are valid.
const (
	linkLifetime    = time.Minute
	sessionLifetime = 8 * time.Hour // one work shift
)

// maxSessions bounds both the links and the sessions that are stored. Creating either needs the
// admin token. At the limit, the oldest is dropped.
const maxSessions = 64

// sessionStore holds the login links and the browser sessions of one admin token. Each link can be
// redeemed for one session. The zero value is ready to use.
type sessionStore struct {
	mu     sync.Mutex
	links  secretList
	active secretList
}

// secretList holds the hashes of random secrets with their expiry times, oldest first.
type secretList []expiringSecret

type expiringSecret struct {
	digest    [sha256.Size]byte
	expiresAt time.Time
}

// generate creates a secret that is valid for the given lifetime, stores its hash and returns it.
func (l *secretList) generate(lifetime time.Duration) string {
	secret := rand.Text()
	*l = append((*l)[max(0, len(*l)+1-maxSessions):], expiringSecret{sha256.Sum256([]byte(secret)), time.Now().Add(lifetime)})
	return secret
}

// matchesUnexpired returns a predicate for the entry of a secret that has not expired.
func matchesUnexpired(secret string) func(expiringSecret) bool {
	digest := sha256.Sum256([]byte(secret))
	return func(e expiringSecret) bool { return e.digest == digest && time.Now().Before(e.expiresAt) }
}

// newLink returns the code for a new login link.
func (s *sessionStore) newLink() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.links.generate(linkLifetime)
}

// redeemLink exchanges a code from newLink for a new session. It returns false if the code is
// unknown, used or expired.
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
