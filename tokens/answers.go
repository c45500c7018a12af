package tokens

import (
	"sync/atomic"
	"time"

	"orthanc-oauth/backend"
)

const (
	// doubts is how many refusals in a row that may be about the request make a
	// complaint about the token. A token that was never taken needs no more than one.
	doubts = 3
	// holdFor is how long what cannot be sent twice waits for a replacement under way
	// of a token that its server has refused: as long as a flight may take. With 3 s,
	// ten nodes lost 38 uploads where the provider took 5 s, with this 4 to 7.
	holdFor = backend.FlightBudget
	// backFor is for how long a server may refuse a new token before anybody complains: its
	// clock is a few seconds behind the provider's, or it fetches the signing keys late.
	backFor = 10 * time.Second
)

// answers is what a server has said of one token, and what is done about that. The
// source's mutex guards what is not atomic. Times are on the manager's clock.
type answers struct {
	accepted  atomic.Bool   // the server has taken it at least once
	refusals  atomic.Int32  // since the server last took it
	refused   atomic.Bool   // one of these was reason to complain, and nothing has replaced the token
	replaces  atomic.Bool   // this token replaced one that the server refused; it has not been refused itself
	confirmed atomic.Uint64 // the generation as which it ended the server's pace

	trusted bool // the server took a token right before the first refusal
	plain   bool // at least one refusal was about the token for certain: a 401

	asking    int           // complaints of this process under way
	elsewhere time.Duration // when another node's is no longer worth waiting for; 0: there is none
	over      chan struct{} // closed when neither is under way; nil where nobody waits
	paced     *Error        // what the last complaint was told
	until     time.Duration // no other before

	former *grant        // the server took it until this token came, and is sent it while it refuses this one
	back   time.Duration // until when; 0 before the first refusal
}

// doubted reports whether a refusal that may be about the request is reason enough to
// complain about the token.
func (a *answers) doubted() bool { return a.refusals.Load() >= doubts || !a.accepted.Load() }

// left is for how long a replacement under way is worth waiting for.
func (a *answers) left(now time.Duration) time.Duration {
	if a.asking > 0 && a.refused.Load() {
		return holdFor
	}
	return max(0, a.elsewhere-now)
}

// letGo ends the wait for a replacement if none is under way.
func (a *answers) letGo(now time.Duration) {
	if a.over != nil && a.left(now) == 0 {
		close(a.over)
		a.over = nil
	}
}

// standIn returns what may be sent in place of the token, if anything.
func (a *answers) standIn(now time.Duration) *grant {
	f := a.former
	if f == nil || a.accepted.Load() || f.answers.refusals.Load() > 0 || now >= f.hard || a.back > 0 && now >= a.back {
		return nil
	}
	return f
}

// follow notes what the server takes as g comes: the held token or, if it never took that
// one, still the one before. What it refuses, or what is another client's, is never gone
// back to.
func (g *grant) follow(held *grant) {
	before := held.answers
	g.answers.replaces.Store(before.refused.Load() && before.plain)
	switch {
	case !held.of(g.cred):
	case !before.accepted.Load():
		if f := before.former; f != nil && f.stamp.ID != g.stamp.ID {
			g.answers.former = f
		}
	case before.refusals.Load() == 0 && before.elsewhere == 0:
		g.answers.former = held
	}
}

// put takes g into service, nil for no token, under mu. Nobody waits any more for
// what replaces the one before.
func (s *Source) put(g *grant) {
	old := s.near.Swap(g)
	if old == nil || g != nil && g.answers == old.answers {
		return
	}
	a := old.answers
	a.refused.Store(false)
	a.elsewhere, a.former = 0, nil
	a.letGo(s.manager.now())
}

// refuse notes, under mu, a refusal that is reason to complain. It reports whether the token
// has been replaced by now: then there is none.
func (s *Source) refuse(bad *grant, isDoubtful bool) (replaced bool) {
	a := bad.answers
	a.replaces.Store(false)
	if s.near.Load().succeeds(bad, s.manager.now()) {
		return true
	}
	if !a.refused.Swap(true) {
		a.trusted, a.plain, a.until = s.taken, false, 0
		s.manager.log.Info("server refuses the token", "event", "token_refused", "server", s.name, "key", fingerprint(bad.cred.key))
	}
	a.plain = a.plain || !isDoubtful
	s.taken = false
	return false
}

// refusedAgain notes a refusal that is not worth a complaint.
func (s *Source) refusedAgain(bad *grant, isDoubtful bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refuse(bad, isDoubtful)
}

// Accepted notes that the server took a token. It is cheap enough to be called for every
// answer.
func (s *Source) Accepted(t Token) {
	if t.g == nil {
		return
	}
	a := t.g.answers
	if a.accepted.Load() && a.refusals.Load() == 0 && !a.refused.Load() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !a.accepted.Swap(true) && t.g.cred.past.taken(t.g.stamp.ID) {
		t.g.cred.tally.Used()
	}
	s.taken = true
	a.refusals.Store(0)
	a.refused.Store(false)
	a.letGo(s.manager.now())
}

// goBack returns what to send after the server has refused a token, nil if there is
// nothing to go back to. The first refusal begins the time in which that is done.
func (s *Source) goBack(bad *grant) *grant {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.manager.now()
	old := bad.answers.standIn(now)
	if old != nil && bad.answers.back == 0 {
		bad.answers.back = now + backFor
		s.manager.log.Info("server does not take the new token yet, sending the one before", "server", s.name, "key", fingerprint(bad.cred.key))
	}
	return old
}

// forOne returns what a request that can be sent once only is sent with: the token before g
// if the server has refused g a moment ago, else what there is after a wait for over, which
// is 0 where no replacement of g is under way.
func (s *Source) forOne(g *grant) (old *grant, over <-chan struct{}, wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a, now := g.answers, s.manager.now()
	if a.back > 0 {
		old = a.standIn(now)
	}
	if wait = a.left(now); wait > 0 && a.over == nil {
		a.over = make(chan struct{})
	}
	return old, a.over, wait
}
