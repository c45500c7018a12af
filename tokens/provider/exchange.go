package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/netx/netutil"
)

var errImpostor = errors.New("something else answers in the service's place")

// exchange sends a request and has read judge the body of an answer that grants something.
// Sent is a moment before any of the request was written.
func (e *Endpoint) exchange(ctx context.Context, r Request, read func(*http.Response, []byte) *Error) (sent time.Time, refused *Error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	req, err := e.build(ctx, r)
	if err != nil {
		return sent, &Error{Code: CodeInternal, Err: err}
	}
	resp, sent, lost := e.line.roundTrip(req)
	if lost != nil {
		return sent, e.told(lost, nil, r)
	}
	defer resp.Body.Close()
	misdated := e.clock.heed(resp.Header, sent)
	if resp.StatusCode < 200 || resp.StatusCode > 299 {
		defer time.AfterFunc(refusalBodyTimeout, cancel).Stop()
		body, _ := io.ReadAll(io.LimitReader(unpacked(resp), maxRefusal)) // what has come will do
		said := listen(resp.Header, body)
		refused = e.told(refusal(resp, &said, e.line.endpoint), &said, r)
		refused.misdated = misdated
		return sent, refused
	}
	body, err := readBody(unpacked(resp))
	if err != nil {
		cut := broken(err)
		cut.Status = resp.StatusCode
		return sent, e.told(cut, nil, r)
	}
	bad := badResponse(errImpostor)
	if name, value, _ := strings.Cut(r.Proof, ": "); resp.Header.Get(name) == value {
		bad = read(resp, body)
	}
	if bad == nil {
		return sent, nil
	}
	if ctx.Err() != nil {
		bad = broken(ctx.Err()) // it ended as we hung up
	}
	bad.Status = resp.StatusCode
	said := listen(resp.Header, body)
	said.body = "" // a grant that cannot be read is a grant
	if said.isWord() {
		bad.Reach = Answered
	}
	return sent, e.told(bad, &said, r)
}

// token sends a request and reads the token that it is granted.
func (e *Endpoint) token(ctx context.Context, r Request) (granted Response, refused *Error) {
	sent, refused := e.exchange(ctx, r, func(resp *http.Response, body []byte) (bad *Error) {
		if granted, bad = parse(body, dateOf(resp.Header), e.assumed); bad == nil && r.Check != nil {
			if err := r.Check(body); err != nil {
				return &Error{Code: CodeCredentials, Reach: Unanswered, Err: err}
			}
		}
		if bad == nil && resp.StatusCode != http.StatusOK {
			granted.Warnings = append(granted.Warnings, warnStatus)
		}
		return bad
	})
	granted.Sent = sent
	return granted, refused
}

func (e *Endpoint) build(ctx context.Context, r Request) (*http.Request, error) {
	method, body, kind := http.MethodGet, "", ""
	switch {
	case r.Form != nil:
		method, body, kind = http.MethodPost, r.Form.Encode(), "application/x-www-form-urlencoded"
	case r.JSON != nil:
		method, body, kind = http.MethodPost, string(r.JSON), "application/json"
	}
	req, err := http.NewRequestWithContext(ctx, cmp.Or(r.Method, method), e.line.endpoint.String(), strings.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("%s request cannot be made", method) // the URL in the text can be secret
	}
	req.Close = true
	req.Header.Set("Accept", "application/json")
	req.Header.Set("User-Agent", "orthanc-oauth")
	if kind != "" {
		req.Header.Set("Content-Type", kind)
	}
	for name, values := range r.Header {
		req.Header[http.CanonicalHeaderKey(name)] = values
	}
	return req, nil
}

// told adds to a failure what the provider said and what helps, and takes out of its
// text what was sent.
func (e *Endpoint) told(bad *Error, said *spoken, r Request) *Error {
	by := NewScrubber(append(slices.Clip(r.Secrets), e.line.proxyPassword())...) // others may use r, too
	if said != nil {
		bad.Words = said.words(by)
	} else {
		said = new(spoken)
	}
	bad.clue = clueTo(bad, said, e.line.endpoint)
	bad.Hint, bad.Code = bad.clue.hint, cmp.Or(bad.clue.means, bad.Code)
	if ambiguous, ok := errors.AsType[*netutil.AmbiguousProxyError](bad.Err); ok && bad.Hint != "" {
		bad.Hint += "; " + ambiguous.Hint
	}
	if bad.Err != nil {
		bad.Err = &untold{text: by.Clean(causeOf(bad), maxLogged), cause: bad.Err}
	}
	if e.machine {
		return ofMachine(bad)
	}
	return bad
}

// causeOf is the text of a failure's cause. Where something is no HTTP, net/http
// quotes pieces of it, too small to be recognised.
func causeOf(e *Error) string {
	_, network := errors.AsType[*net.OpError](e.Err)
	switch err := e.Err; {
	case e.Reach == Unreachable && strings.Contains(err.Error(), "malformed "):
		return "the proxy's answer is not HTTP"
	case e.Reach != Unanswered, e.Code != CodeConnection:
		return err.Error()
	case network, errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, context.Canceled):
		return err.Error()
	}
	return "the answer is not HTTP"
}

// ofMachine fits a failure to a service of the machine: it binds nobody else, and hints that
// speak of a token endpoint in the configuration do not help.
func ofMachine(refused *Error) *Error {
	if refused.Reach == Answered {
		refused.Reach = Unanswered
	}
	if refused.Words.Code+refused.Words.Description == "" {
		refused.Words.Description = refused.Words.Body // many of these services say in plain text why
	}
	switch {
	case refused.clue.specific && refused.clue.code == "": // a cloud's own word, such as Entra ID's that is passed on
	case refused.Status >= http.StatusInternalServerError:
		refused.Retryable = refused.RetryAfter == 0 // it repeats its token, so none is lost
		refused.Hint = "this machine's identity service is busy or being updated; retrying automatically. If it lasts, check how the identity is set up in the cloud"
	case refused.Status == http.StatusTooManyRequests:
		refused.Hint = "this machine's identity service throttles all programs of the machine together; retrying automatically"
	case refused.Status == 0 && refused.Reach == Unanswered:
		refused.Hint = "this machine's identity service took the request and did not answer; retrying automatically. If it lasts, check whether the service reaches its cloud"
	default:
		refused.Hint = ""
	}
	return refused
}
