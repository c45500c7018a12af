package provider

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"golang.org/x/oauth2"

	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/taskgroup"
)

// maxTokenSourceCalls limits the running calls of one TokenSource. A call cannot be cancelled, so a source
// that hangs would otherwise get another goroutine at each attempt.
const maxTokenSourceCalls = 8

var hintTokenSource = hint.New("the program's own oauth2.TokenSource has failed", "check the credentials with which the program creates it")

// FromTokenSource makes a source of golang.org/x/oauth2, such as a cloud library's, the Account of a
// tokens.Server. To share its token between processes, also set that server's Client.ClientID and
// EncryptionKey.
//
// The token's lifetime comes from its Expiry, and is five minutes if that is zero. A source that caches its
// token, such as oauth2.ReuseTokenSource, works too, but then a rejected or deleted token is not replaced
// before the source renews it. Of an oauth2.RetrieveError, only the status and a standard error code are shown.
func FromTokenSource(source oauth2.TokenSource) Fetcher {
	return &tokenSourceFetcher{source: source, calls: make(chan struct{}, maxTokenSourceCalls)}
}

type tokenSourceFetcher struct {
	source oauth2.TokenSource
	calls  chan struct{} // has an element for each running call
}

// Probe implements Fetcher. A TokenSource cannot be tested without a token request.
func (*tokenSourceFetcher) Probe(context.Context) error { return nil }

// Fetch implements Fetcher. It returns when ctx ends, even if the source does not.
func (f *tokenSourceFetcher) Fetch(ctx context.Context) (Response, error) {
	ctx, cancel := withTimeoutAndReserve(ctx, DefaultTimeout)
	defer cancel()
	select {
	case f.calls <- struct{}{}:
	case <-ctx.Done():
		return Response{}, transportError(ctx.Err(), Unreachable)
	}
	var token *oauth2.Token
	err := errors.New("the TokenSource has panicked")
	done := make(chan struct{})
	taskgroup.New(nil).Go("call token source", func(context.Context) {
		defer close(done)
		defer func() { <-f.calls }()
		token, err = f.source.Token()
	})
	select {
	case <-done:
	case <-ctx.Done():
		return Response{}, transportError(ctx.Err(), Unanswered)
	}
	if err != nil {
		return Response{}, errorFromTokenSource(err).WithHint(hintTokenSource)
	}
	return responseFromToken(token)
}

func responseFromToken(token *oauth2.Token) (Response, error) {
	if token == nil || token.AccessToken == "" {
		return Response{}, badResponseError(errors.New("the TokenSource returned no access token"))
	}
	r := Response{AccessToken: NewSecret(token.AccessToken), Scheme: token.Type(), Sent: time.Now()}
	r.Lifetime = token.Expiry.Sub(r.Sent)
	if token.Expiry.IsZero() {
		r.Lifetime = DefaultAssumedLifetime
		r.Assumed = true
	}
	if r.Lifetime < time.Millisecond {
		return Response{}, &Error{Code: CodeExpired, Reach: Unanswered, Err: errors.New("the TokenSource returned an expired token")}
	}
	return r, nil
}

// errorFromTokenSource classifies the failure of a TokenSource. It shows no text of a provider's response,
// because the secrets that this text may repeat are unknown here.
func errorFromTokenSource(err error) *Error {
	if refusal, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		resp := cmp.Or(refusal.Response, new(http.Response)) //nolint:bodyclose // x/oauth2 has read and closed it.
		parsed := parseErrorResponse(resp.Header, refusal.Body)
		e := errorFromResponse(resp, &parsed, new(url.URL))
		e.rule = matchHintRule(e, &parsed, new(url.URL))
		e.Err = &scrubbedError{text: "the TokenSource got no token", cause: &err}
		return e
	}
	if _, ok := errors.AsType[*url.Error](err); !ok {
		return &Error{Code: CodeAcquisition, Reach: Unanswered, Err: err}
	}
	return transportError(err, reachOfFailure(!netutil.IsDial(err) && !netutil.IsTLS(err), err))
}
