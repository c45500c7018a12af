package tokens

import (
	"errors"
	"io"
	"net/http"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/taskgroup"
	"orthanc-oauth/tokens/provider"
)

// MaxReplays is how often a refused request is worth sending again with another token.
// The first replay may be with the token before a new one, or with one that somebody
// acquired before the refusal, and which is refused with it: after a partition two live
// tokens of one credential are about. The second has one that was acquired since.
const MaxReplays = 2

const (
	// youngFor is for how long after its grant a refused token may yet be taken: a
	// clock behind the provider's, or a replica that has not heard of it.
	youngFor = 2 * time.Second
	// youngPause is how long to wait before such a token is tried once more.
	youngPause = time.Second
)

// Attempts is how one request is sent, maybe more than once.
type Attempts interface {
	// Repeatable reports, before the first attempt, whether another one is sure to
	// be possible.
	Repeatable() bool
	// Send makes an attempt. An answer that asks for a token is no error.
	Send(t Token) (*http.Response, error)
	// Rewind ends the attempt under way and reports whether there can be another.
	Rewind() bool
	// Strays reports whether an answer is a redirect that nobody follows, since it
	// leads to where the token must not go: a guard's to its login page, as a rule.
	Strays(resp *http.Response) bool
}

// Outcome is what an Exchange came to, beside the answer.
type Outcome struct {
	Token   Token // the last one sent
	Replays int
	Refused bool  // the answer stands for a refusal of the token
	Cause   error // of a refusal: why no other token was tried; nil when one was, and refused too
}

// ErrUnrepeatable is the Cause of a refusal whose request could not be sent again.
// What is sent next goes with a token that the server takes, as far as is known.
var ErrUnrepeatable = errors.New("request cannot be sent again")

// Exchange sends a request to the source's server with its token and, where the
// server refuses that, again with another: the one before, if the server has not begun
// to take a new one, else a newer one. A refused token is complained about and stays in
// service for every server that takes it. An error says that there is no answer: there
// was no token, or Send failed.
func (s *Source) Exchange(req *http.Request, a Attempts) (*http.Response, Outcome, error) {
	t, err := s.Use(req.Context())
	if err != nil {
		return nil, Outcome{}, err
	}
	x := exchange{source: s, req: req, attempts: a, once: !a.Repeatable(), Outcome: Outcome{Token: t}}
	if x.once {
		if err := x.choose(); err != nil {
			return nil, Outcome{}, err
		}
	}
	resp, err := x.run()
	return resp, x.Outcome, err
}

// exchange is an Exchange under way.
type exchange struct {
	source   *Source
	req      *http.Request
	attempts Attempts
	once     bool          // it cannot be repeated
	untaken  bool          // the server had not taken the token yet as it was sent
	newer    *grant        // refused by the server, which is sent the token before it now; else nil
	waited   bool          // for a refused token to be taken after all
	since    time.Duration // of the first refusal, on the manager's clock
	Outcome
}

func (x *exchange) run() (*http.Response, error) {
	for {
		x.untaken = x.newer != nil || !x.Token.g.answers.accepted.Load()
		resp, err := x.attempts.Send(x.Token)
		if err != nil {
			return nil, err
		}
		isDetour := x.attempts.Strays(resp) || isPage(x.req, resp, x.source.manager.life)
		switch v := judge(x.req, resp, isDetour); v {
		case unknown:
			return resp, nil
		case accepted:
			x.accepted()
			return resp, nil
		default:
			next, again := x.refused(v, resp)
			if !again {
				x.Refused = true
				return resp, nil
			}
			discard(resp)
			x.Token = next
		}
	}
}

// accepted notes that the server took the token. What it had refused the one before
// with may have been an upload, which nobody could repeat: then a later one says
// what a replay would have, if nothing has been refused for as long as the shortest
// pause. Other requests do not, nor do the first ones: a server may well refuse
// uploads only, or some of them, whatever the token.
func (x *exchange) accepted() {
	g := x.Token.g
	if n := x.newer; n != nil {
		x.source.Accepted(x.Token)
		// If g is from the other side of a divided fleet, its grant may have ended the newer one.
		if (g.stamp.Gen == n.stamp.Gen || g.asked > n.asked) && n.answers.confirmed.Load() == 0 {
			x.source.endPace(x.req.Context(), n)
		}
		return
	}
	late := x.once && g.answers.replaces.Load() && x.source.manager.now()-g.asked >= backend.MinPace
	switch {
	case x.Replays > 0:
		x.endedEarly()
	case x.waited:
		g.cred.past.takenAfterAll(g.stamp)
	}
	if x.Replays > 0 || late {
		x.source.Confirm(x.req.Context(), x.Token)
		return
	}
	x.source.Accepted(x.Token)
}

// endedEarly notes that the server took the token after it had refused the one before.
// One whose life is a guess says nothing.
func (x *exchange) endedEarly() {
	m, next := x.source.manager, x.Token.g
	if !next.assumed && next.cred.past.endedEarly(next.stamp, m.clock.Now(), next.hard-next.asked) {
		m.log.Warn("tokens are repeatedly refused before they expire", "server", x.source.name, "hint", HintEndsEarly)
	}
}

// refused deals with a refusal: it returns what to try next, or notes why nothing
// is. The attempt is ended at once, so that no more of an upload goes to waste.
func (x *exchange) refused(v verdict, resp *http.Response) (next Token, again bool) {
	if x.since == 0 {
		x.since = x.source.manager.now()
	}
	bad, v := x.blamed(v)
	repeat := x.Replays < MaxReplays && x.mayRepeat(resp) && x.attempts.Rewind()
	g := x.remedy(bad, v, repeat)
	switch {
	case x.Cause != nil, g == nil:
		return Token{}, false
	case !repeat && x.Replays == 0:
		x.Cause = ErrUnrepeatable
		return Token{}, false
	case !repeat:
		return Token{}, false
	case g.stamp != bad.stamp:
		x.Replays++
	}
	return Token{g}, true
}

// blamed returns the token that a refusal is about and what it says of that: accepted,
// where it is about the request. Each refusal counts, whatever comes of it.
func (x *exchange) blamed(v verdict) (*grant, verdict) {
	bad := x.Token.g
	bad.answers.refusals.Add(1)
	if v == doubtful && !bad.answers.doubted() {
		return bad, accepted
	}
	if newer := x.newer; newer != nil { // the server takes neither
		x.newer = nil
		return newer, refusal401
	}
	return bad, v
}

// remedy returns what to send instead of a refused token, which may be that one once more.
// It is nil if there is nothing, and Cause then says why, unless another was tried.
func (x *exchange) remedy(bad *grant, v verdict, repeat bool) (g *grant) {
	s, now, isDoubtful := x.source, x.source.manager.now(), v != refusal401
	young := !x.waited && (now-bad.asked < youngFor || bad.cred.past.follows(bad.stamp))
	g = s.near.Load()
	if !isDoubtful {
		if old := s.goBack(bad); old != nil {
			x.newer = bad
			return old
		}
		if x.untaken && g.isTaken(bad, now) {
			return g // since it was sent
		}
	}
	switch {
	case x.newer == nil && g.succeeds(bad, now): // another request's complaint was carried out
	case x.Replays > 0 && bad.asked >= x.since:
		s.refusedAgain(bad, isDoubtful)
		return nil // it was acquired for this request, and is refused too
	case v == accepted:
		x.Cause = &Error{Code: provider.CodeValidation, Server: s.name, Err: ErrAccepted}
	case young && repeat:
		x.waited = true
		s.refusedAgain(bad, isDoubtful)
		g, x.Cause = x.tokenAfter(youngPause)
	case young:
		g, x.Cause = s.complain(x.req.Context(), bad, isDoubtful, youngPause)
	default:
		g, x.Cause = s.complain(x.req.Context(), bad, isDoubtful, 0)
	}
	return g
}

// mayRepeat reports whether the answer leaves it open that the request has been
// carried out: what changes something is then not sent twice.
func (x *exchange) mayRepeat(resp *http.Response) bool {
	done := resp.StatusCode < 300 || resp.StatusCode == http.StatusSeeOther
	return !done || x.req.Method == http.MethodGet || x.req.Method == http.MethodHead
}

// maxDrain is what is read of an answer nobody wants, to keep its connection: an
// error text, and cheaper than a new TLS handshake.
const maxDrain = 16 << 10

// drainTime is how long that may take: no longer than a caller notices.
const drainTime = 2 * time.Second

// discard ends an answer that nobody gets. One of unknown length is cut off, and so is
// one that takes its time: it could drip for ever.
func discard(resp *http.Response) {
	if 0 <= resp.ContentLength && resp.ContentLength <= maxDrain {
		enough := time.AfterFunc(drainTime, func() { resp.Body.Close() })
		defer enough.Stop()
		io.CopyN(io.Discard, resp.Body, maxDrain) //nolint:errcheck // only to keep the connection
	}
	resp.Body.Close()
}

// choose decides what a request that can be sent once only is sent with: the token before a
// new one that the server has just refused, or what is in service after the end of a
// complaint about the token.
func (x *exchange) choose() (err error) {
	old, over, wait := x.source.forOne(x.Token.g)
	switch {
	case old != nil:
		x.newer, x.Token = x.Token.g, Token{old}
		return nil
	case wait == 0:
		return nil
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-over:
	case <-timer.C:
	case <-x.req.Context().Done():
	}
	x.Token, err = x.source.Token(x.req.Context())
	return err
}

// tokenAfter waits and returns what is in service then.
func (x *exchange) tokenAfter(wait time.Duration) (*grant, error) {
	ctx := x.req.Context()
	if !taskgroup.Sleep(ctx, wait) {
		return nil, failure(x.source.name, ctx.Err())
	}
	t, err := x.source.Token(ctx)
	return t.g, err
}
