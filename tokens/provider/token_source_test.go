package provider

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/oauth2"
)

type tokenSourceFunc func() (*oauth2.Token, error)

func (f tokenSourceFunc) Token() (*oauth2.Token, error) { return f() }

func TestFromTokenSource_TakesTheLifetimeFromExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, tt := range []struct {
			token    *oauth2.Token
			lifetime time.Duration
			code     Code
		}{
			{&oauth2.Token{AccessToken: "a", TokenType: "bearer", Expiry: time.Now().Add(time.Minute), ExpiresIn: 3600}, time.Minute, ""},
			{&oauth2.Token{AccessToken: "a"}, DefaultAssumedLifetime, ""},
			{&oauth2.Token{AccessToken: "a", Expiry: time.Now().Add(-time.Second)}, 0, CodeExpired},
			{&oauth2.Token{}, 0, CodeResponse},
			{nil, 0, CodeResponse},
		} {
			r, err := FromTokenSource(oauth2.StaticTokenSource(tt.token)).Fetch(t.Context())
			if e, failed := errors.AsType[*Error](err); failed && e.Code == tt.code {
				continue
			}
			if err != nil || r.Lifetime != tt.lifetime || r.Scheme != "Bearer" || r.Assumed != tt.token.Expiry.IsZero() {
				t.Errorf("%+v: got %+v, %v", tt.token, r, err)
			}
		}
	})
}

func TestFromTokenSource_ClassifiesErrorsWithoutTheirBody(t *testing.T) {
	const leak = "the-client-secret"
	refusal := func(status int, header http.Header, code string) error {
		body := `{"error":"` + code + `","error_description":"` + leak + `"}`
		return fmt.Errorf("library: %w", &oauth2.RetrieveError{Response: &http.Response{StatusCode: status, Header: header}, Body: []byte(body)})
	}
	for _, tt := range []struct {
		err        error
		code       Code
		reach      Reach
		retryAfter time.Duration
	}{
		{refusal(401, nil, "invalid_client"), CodeCredentials, Answered, configErrorBackoff},
		{refusal(429, http.Header{"Retry-After": {"40"}}, leak), CodeUnavailable, Answered, 40 * time.Second},
		{&url.Error{Op: "Post", URL: "https://idp/?key=" + leak, Err: &net.OpError{Op: "dial", Err: errors.New("refused")}}, CodeConnection, Unreachable, 0},
		{errors.New("no credentials file"), CodeAcquisition, Unanswered, 0},
	} {
		_, err := FromTokenSource(tokenSourceFunc(func() (*oauth2.Token, error) { return nil, tt.err })).Fetch(t.Context())
		e, ok := errors.AsType[*Error](err)
		if !ok || e.Code != tt.code || e.Reach != tt.reach || e.RetryAfter != tt.retryAfter {
			t.Errorf("%v: got %#v", tt.err, err)
		} else if text := fmt.Sprintf("%v %+v", e, *e); strings.Contains(text, leak) {
			t.Errorf("the error is %s", text)
		}
	}
}

func TestFromTokenSource_SurvivesASourceThatHangsOrPanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		release := make(chan struct{})
		fetcher := FromTokenSource(tokenSourceFunc(func() (*oauth2.Token, error) {
			calls.Add(1)
			<-release
			panic("planned")
		}))
		for range 3 * maxTokenSourceCalls {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			began := time.Now()
			if _, err := fetcher.Fetch(ctx); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) > time.Second {
				t.Errorf("got %v after %v", err, time.Since(began))
			}
			cancel()
		}
		if calls.Load() != maxTokenSourceCalls {
			t.Errorf("%d calls hang", calls.Load())
		}
		close(release)
		if _, err := fetcher.Fetch(t.Context()); err == nil || !strings.Contains(err.Error(), "panicked") {
			t.Errorf("got %v", err)
		}
	})
}

func TestFromTokenFunc_GetsAContextWithTheTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fetcher := FromTokenFunc(func(ctx context.Context) (*oauth2.Token, error) {
			<-ctx.Done()
			return nil, errors.New("a library's text for any failure")
		})
		for range 3 * maxTokenSourceCalls { // The bubble would not end if a call hung.
			began := time.Now()
			_, err := fetcher.Fetch(context.Background())
			if e, ok := errors.AsType[*Error](err); !ok || e.Code != CodeTimeout || time.Since(began) != DefaultTimeout {
				t.Errorf("got %v after %v", err, time.Since(began))
			}
		}
	})
}
