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
	// newTokenAge is for how long after its grant a refused token may yet be taken: a
	// clock behind the provider's, or a replica that has not heard of it.
	newTokenAge = 2 * time.Second
	// newTokenRetryDelay is how long to wait before such a token is tried once more.
	newTokenRetryDelay = time.Second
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
	x := exchangeState{source: s, req: req, attempts: a, nonReplayable: !a.Repeatable(), Outcome: Outcome{Token: t}}
	if x.nonReplayable {
		if err := x.chooseNonReplayableToken(); err != nil {
			return nil, Outcome{}, err
		}
	}
	resp, err := x.run()
	return resp, x.Outcome, err
}

// exchangeState is an Exchange under way.
type exchangeState struct {
	source           *Source
	req              *http.Request
	attempts         Attempts
	nonReplayable    bool          // it cannot be repeated
	sentUnaccepted   bool          // the server had not taken the token yet as it was sent
	rejectedNewer    *grantedToken // refused by the server, which is sent the token before it now; else nil
	retriedSameToken bool          // for a refused token to be taken after all
	firstRejectedAt  time.Duration // of the first refusal, on the manager's clock
	Outcome
}

func (x *exchangeState) run() (*http.Response, error) {
	for {
		x.sentUnaccepted = x.rejectedNewer != nil || !x.Token.g.acceptance.accepted.Load()
		resp, err := x.attempts.Send(x.Token)
		if err != nil {
			return nil, err
		}
		isLogin := x.attempts.Strays(resp) || isUnexpectedHTML(x.req, resp, x.source.manager.tasks)
		switch class := classifyResponse(x.req, resp, isLogin); class {
		case classUnknown:
			return resp, nil
		case classAccepted:
			x.handleAcceptance()
			return resp, nil
		default:
			next, retry := x.handleRejection(class, resp)
			if !retry {
				x.Refused = true
				return resp, nil
			}
			discardResponse(resp)
			x.Token = next
		}
	}
}

// handleAcceptance notes that the server took the token. What it had refused the one before
// with may have been an upload, which nobody could repeat: then a later one says
// what a replay would have, if nothing has been refused for as long as the shortest
// pause. Other requests do not, nor do the first ones: a server may well refuse
// uploads only, or some of them, whatever the token.
func (x *exchangeState) handleAcceptance() {
	g := x.Token.g
	if newer := x.rejectedNewer; newer != nil {
		x.source.Accepted(x.Token)
		// If g is from the other side of a divided fleet, its grant may have ended the newer one.
		if (g.stamp.Gen == newer.stamp.Gen || g.requestedAt > newer.requestedAt) && newer.acceptance.confirmedGen.Load() == 0 {
			x.source.resetCooldown(x.req.Context(), newer)
		}
		return
	}
	confirmsLate := x.nonReplayable && g.acceptance.awaitsConfirmation.Load() && x.source.manager.now()-g.requestedAt >= backend.MinPace
	switch {
	case x.Replays > 0:
		x.recordEarlyExpiry()
	case x.retriedSameToken:
		g.cred.history.recordAcceptedOnRetry(g.stamp)
	}
	if x.Replays > 0 || confirmsLate {
		x.source.Confirm(x.req.Context(), x.Token)
		return
	}
	x.source.Accepted(x.Token)
}

// recordEarlyExpiry notes that the server took the token after it had refused the one before.
// One whose life is a guess says nothing.
func (x *exchangeState) recordEarlyExpiry() {
	m, next := x.source.manager, x.Token.g
	if !next.assumed && next.cred.history.recordEarlyExpiry(next.stamp, m.clock.Now(), next.usableUntil-next.requestedAt) {
		m.log.Warn("tokens are repeatedly refused before they expire", "server", x.source.name, "hint", HintEndsEarly)
	}
}

// handleRejection deals with a refusal: it returns what to try next, or notes why nothing
// is. The attempt is ended at once, so that no more of an upload goes to waste.
func (x *exchangeState) handleRejection(class responseClass, resp *http.Response) (next Token, retry bool) {
	if x.firstRejectedAt == 0 {
		x.firstRejectedAt = x.source.manager.now()
	}
	rejected, class := x.attributeRejection(class)
	canReplay := x.Replays < MaxReplays && x.isSafeToReplay(resp) && x.attempts.Rewind()
	g := x.chooseRetryToken(rejected, class, canReplay)
	switch {
	case x.Cause != nil, g == nil:
		return Token{}, false
	case !canReplay && x.Replays == 0:
		x.Cause = ErrUnrepeatable
		return Token{}, false
	case !canReplay:
		return Token{}, false
	case g.stamp != rejected.stamp:
		x.Replays++
	}
	return Token{g}, true
}

// attributeRejection returns the token that a refusal is about and what it says of that: accepted,
// where it is about the request. Each refusal counts, whatever comes of it.
func (x *exchangeState) attributeRejection(class responseClass) (*grantedToken, responseClass) {
	rejected := x.Token.g
	rejected.acceptance.rejections.Add(1)
	if class == classAmbiguous && !rejected.acceptance.blamesToken() {
		return rejected, classAccepted
	}
	if newer := x.rejectedNewer; newer != nil { // the server takes neither
		x.rejectedNewer = nil
		return newer, classUnauthorized
	}
	return rejected, class
}

// chooseRetryToken returns what to send instead of a refused token, which may be that one once more.
// It is nil if there is nothing, and Cause then says why, unless another was tried.
func (x *exchangeState) chooseRetryToken(rejected *grantedToken, class responseClass, canReplay bool) (g *grantedToken) {
	s, now, ambiguous := x.source, x.source.manager.now(), class != classUnauthorized
	isNew := !x.retriedSameToken && (now-rejected.requestedAt < newTokenAge || rejected.cred.history.deservesRetry(rejected.stamp))
	g = s.cached.Load()
	if !ambiguous {
		if fallback := s.fallbackToken(rejected); fallback != nil {
			x.rejectedNewer = rejected
			return fallback
		}
		if x.sentUnaccepted && g.isSameAndAccepted(rejected, now) {
			return g // since it was sent
		}
	}
	switch {
	case x.rejectedNewer == nil && g.isReplacementFor(rejected, now): // another request's complaint was carried out
	case x.Replays > 0 && rejected.requestedAt >= x.firstRejectedAt:
		s.markRejected(rejected, ambiguous)
		return nil // it was acquired for this request, and is refused too
	case class == classAccepted:
		x.Cause = &Error{Code: provider.CodeValidation, Server: s.name, Err: ErrAccepted}
	case isNew && canReplay:
		x.retriedSameToken = true
		s.markRejected(rejected, ambiguous)
		g, x.Cause = x.tokenAfterDelay(newTokenRetryDelay)
	case isNew:
		g, x.Cause = s.requestReplacement(x.req.Context(), rejected, ambiguous, newTokenRetryDelay)
	default:
		g, x.Cause = s.requestReplacement(x.req.Context(), rejected, ambiguous, 0)
	}
	return g
}

// isSafeToReplay reports whether the answer leaves it open that the request has been
// carried out: what changes something is then not sent twice.
func (x *exchangeState) isSafeToReplay(resp *http.Response) bool {
	processed := resp.StatusCode < 300 || resp.StatusCode == http.StatusSeeOther
	return !processed || x.req.Method == http.MethodGet || x.req.Method == http.MethodHead
}

// maxDrain is what is read of an answer nobody wants, to keep its connection: an
// error text, and cheaper than a new TLS handshake.
const maxDrain = 16 << 10

// drainTimeout is how long that may take: no longer than a caller notices.
const drainTimeout = 2 * time.Second

// discardResponse ends an answer that nobody gets. One of unknown length is cut off, and so is
// one that takes its time: it could drip for ever.
func discardResponse(resp *http.Response) {
	if 0 <= resp.ContentLength && resp.ContentLength <= maxDrain {
		timeout := time.AfterFunc(drainTimeout, func() { resp.Body.Close() })
		defer timeout.Stop()
		io.CopyN(io.Discard, resp.Body, maxDrain) //nolint:errcheck // only to keep the connection
	}
	resp.Body.Close()
}

// chooseNonReplayableToken decides what a request that can be sent once only is sent with: the token before a
// new one that the server has just refused, or what is in service after the end of a
// complaint about the token.
func (x *exchangeState) chooseNonReplayableToken() (err error) {
	fallback, done, wait := x.source.tokenForNonReplayable(x.Token.g)
	switch {
	case fallback != nil:
		x.rejectedNewer, x.Token = x.Token.g, Token{fallback}
		return nil
	case wait == 0:
		return nil
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	case <-x.req.Context().Done():
	}
	x.Token, err = x.source.Token(x.req.Context())
	return err
}

// tokenAfterDelay waits and returns what is in service then.
func (x *exchangeState) tokenAfterDelay(wait time.Duration) (*grantedToken, error) {
	ctx := x.req.Context()
	if !taskgroup.Sleep(ctx, wait) {
		return nil, newError(x.source.name, ctx.Err())
	}
	t, err := x.source.Token(ctx)
	return t.g, err
}
