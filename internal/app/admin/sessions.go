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
	linkLife    = time.Minute
	sessionLife = 8 * time.Hour // a shift
)

// maxSessions bounds what is remembered, of links as of sessions. It takes an operator's
// token to make one; the oldest ends early.
const maxSessions = 64

// sessions are those of one admin token. The first to open a link has a session. The zero
// value is ready.
type sessions struct {
	mu    sync.Mutex
	links ends
	live  ends
}

// ends are random texts that count for a while, the oldest first.
type ends []end

type end struct {
	digest [sha256.Size]byte
	until  time.Time
}

// add returns a new text that counts for so long.
func (e *ends) add(life time.Duration) string {
	text := rand.Text()
	*e = append((*e)[max(0, len(*e)+1-maxSessions):], end{sha256.Sum256([]byte(text)), time.Now().Add(life)})
	return text
}

// counting returns the test for a text that still counts.
func counting(text string) func(end) bool {
	digest := sha256.Sum256([]byte(text))
	return func(e end) bool { return e.digest == digest && time.Now().Before(e.until) }
}

// newLink returns a code that opens one session within a minute.
func (s *sessions) newLink() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.links.add(linkLife)
}

// open takes a code of newLink's and returns a new session, or false.
func (s *sessions) open(code string) (session string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.ContainsFunc(s.links, counting(code)) {
		return "", false
	}
	s.links = slices.DeleteFunc(s.links, counting(code))
	return s.live.add(sessionLife), true
}

func (s *sessions) has(session string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.live, counting(session))
}

func (s *sessions) end(session string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.live = slices.DeleteFunc(s.live, counting(session))
}
