package tokens

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens/provider"
)

func TestNewError_SetsCodeAndRetryAfter(t *testing.T) {
	cause := errors.New("cause")
	for _, c := range []struct {
		err   error
		code  provider.Code
		after time.Duration
	}{
		{&backend.Refusal{Code: "AUTH-001", RetryAfter: time.Minute, Err: cause}, provider.CodeCredentials, time.Minute},
		{fmt.Errorf("fill: %w", &backend.Refusal{Code: "NET-003"}), provider.CodeTLS, 0},
		{&backend.Refusal{Code: "<script>", RetryAfter: time.Second}, provider.CodeInternal, time.Second},
		{context.DeadlineExceeded, provider.CodeTimeout, 0},
		{fmt.Errorf("fill: %w", &backend.CooldownError{Left: time.Minute}), provider.CodeValidation, time.Minute},
		{backend.ErrClosed, provider.CodeInternal, 0},
		{&Error{Code: provider.CodeScope}, provider.CodeScope, 0},
	} {
		if e := newError("pacs", c.err); e.Code != c.code || e.RetryAfter != c.after {
			t.Errorf("%v: %s after %v", c.err, e.Code, e.RetryAfter)
		}
	}
	e := newError("pacs", &backend.Refusal{Code: "AUTH-001", Err: cause})
	if !errors.Is(e, cause) || e.Error() != `server "pacs": cause` {
		t.Errorf("got %v", e)
	}
	if e := newError("pacs", &backend.CooldownError{}); !errors.Is(e, ErrCooldown) || !errors.As(e, new(*backend.CooldownError)) {
		t.Errorf("cooldown: %v", e)
	}
}

func TestNewError_IncludesProviderMessageOnTheRequestingNode(t *testing.T) {
	words := provider.Words{Code: "invalid_client", Description: "AADSTS7000222: expired"}
	inner := &provider.Error{Code: provider.CodeCredentials, Words: words, Hint: "renew it"}
	for name, err := range map[string]error{
		"plain":   toRefusal(inner, nil),
		"wrapped": toRefusal(&provider.Error{Code: provider.CodeUnavailable, Err: fmt.Errorf("circuit breaker open: %w", inner)}, nil),
		"backoff": fmt.Errorf("fill: %w", &backend.Refusal{Code: "AUTH-001", RetryAfter: time.Minute, Err: inner}),
	} {
		if e := newError("pacs", err); e.Words.Description != words.Description || e.Hint != "renew it" {
			t.Errorf("%s: words %+v, hint %q", name, e.Words, e.Hint)
		}
	}
	// Only the error code of a peer's refusal reaches this node.
	e := newError("pacs", &backend.Refusal{Code: "AUTH-001", RetryAfter: time.Minute})
	if !e.Words.IsZero() || e.Hint != hintPeerRefused.String() || !strings.Contains(e.Error(), "another instance requested the token for the fleet and failed") {
		t.Errorf("of a peer: %+v", e)
	}
	if !errors.As(e, new(*backend.Refusal)) {
		t.Error("the error does not wrap the refusal")
	}
}

// Every node can show the hint, whichever node made the token request.
func TestNewError_IncludesTheHintFromAnotherNode(t *testing.T) {
	const want = "Google: the client does not exist; check ClientId"
	predefined := hint.Of(&provider.Error{Clue: "RYQVXUB"})
	inner := (&provider.Error{Code: provider.CodeCredentials, Words: provider.Words{Description: "canary"}}).WithHint(predefined)
	for _, err := range []error{inner, &provider.Error{Code: provider.CodeCredentials, Err: fmt.Errorf("breaker: %w", inner)}} {
		crossed, _ := errors.AsType[*backend.Refusal](toRefusal(err, nil))
		if crossed.Code != "AUTH-001" || !regexp.MustCompile(`^[A-Z0-9-]{1,16}$`).MatchString(crossed.Clue) { // other builds know the code
			t.Fatalf("%q with %q", crossed.Code, crossed.Clue)
		}
		e := newError("pacs", &backend.Refusal{Code: crossed.Code, Clue: crossed.Clue, RetryAfter: time.Minute})
		if e.Code != provider.CodeCredentials || e.Hint != want+" (reported by another instance)" || !strings.Contains(e.Error(), "(AUTH-001)") {
			t.Errorf("%s, %v; hint %q", e.Code, e, e.Hint)
		}
	}
	if e := newError("pacs", &backend.Refusal{Code: "AUTH-001", Clue: "2222222"}); e.Code != provider.CodeCredentials || e.Hint != hintPeerRefused.String() {
		t.Errorf("a hint code of another build: %s, %q", e.Code, e.Hint)
	}
}

func TestToRefusal_KeepsCodeReachAndRetryAfter(t *testing.T) {
	stop := &provider.Error{Code: provider.CodeConnection, Err: context.Canceled}
	if err := toRefusal(stop, nil); !errors.Is(err, context.Canceled) || errors.As(err, new(*backend.Refusal)) {
		t.Errorf("a cancellation was converted to %v", err)
	}
	for _, c := range []struct {
		err  error
		want backend.Refusal
	}{
		{&provider.Error{Code: provider.CodeConnection, Reach: provider.Unreachable}, backend.Refusal{Code: "NET-002", Reach: backend.Unreachable}},
		{&provider.Error{Code: provider.CodeUnavailable, RetryAfter: time.Minute}, backend.Refusal{Code: "AUTH-003", RetryAfter: time.Minute}},
		{context.DeadlineExceeded, backend.Refusal{Code: "NET-001"}},
		{errors.New("other"), backend.Refusal{Code: "TOK-001"}},
	} {
		r, ok := errors.AsType[*backend.Refusal](toRefusal(c.err, nil))
		if !ok || r.Code != c.want.Code || r.Reach != c.want.Reach || r.RetryAfter != c.want.RetryAfter || !errors.Is(r, c.err) {
			t.Errorf("%v became %+v", c.err, r)
		}
	}
}

func TestMetrics_KeepBothFamiliesOfNames(t *testing.T) {
	proc := newTestProcess(t, newFakeProvider(time.Hour))
	proc.mustToken()
	for name, label := range map[string]string{
		"orthanc_oauth_token_acquisitions_total":  "success",
		"dicomweb_oauth_token_acquisitions_total": "success",
		"orthanc_oauth_cache_misses_total":        "memory",
		"dicomweb_oauth_cache_misses_total":       "pacs",
	} {
		if got := proc.sumCounter(name, label); got != 1 {
			t.Errorf("%s: %v", name, got)
		}
	}
	_ = proc.source.recordFailure(t.Context(), &backend.Refusal{Code: "AUTH-001"}, noToken)
	proc.manager.metrics.countAcquisition("pacs", time.Second, &backend.Refusal{Code: "AUTH-001"})
	if proc.sumCounter("dicomweb_oauth_errors_total", "AUTHORIZATION") != 1 || proc.sumCounter("orthanc_oauth_token_acquisitions_total", "failure") != 1 {
		t.Error("failure not counted")
	}
	if _, err := New(Config{Backend: proc.backend, Registerer: proc.reg}); err == nil {
		t.Error("registered twice")
	}
}

// unreachableProvider is a provider that cannot be reached if err is set.
type unreachableProvider struct{ err error }

func (p unreachableProvider) Fetch(context.Context) (provider.Response, error) {
	if p.err == nil {
		return grantResponse("tok-1", time.Hour)
	}
	return provider.Response{}, &provider.Error{Code: provider.CodeTLS, Reach: provider.Unreachable, Err: p.err}
}

func (p unreachableProvider) Probe(context.Context) error { return p.err }

// After a CA file is renewed, the same key has a new provider. The background probe must switch to
// it instead of using the old one forever.
func TestToRefusal_ProbeUsesTheCurrentProvider(t *testing.T) {
	proc := newTestProcess(t, unreachableProvider{errors.New("unknown authority")})
	key := proc.source.Key()
	fill, _ := (backendCredentials{proc.manager}).Resolve(key)
	_, err := fill(t.Context())
	r, ok := errors.AsType[*backend.Refusal](err)
	if !ok || r.Reach != backend.Unreachable || r.Probe(t.Context()) == nil {
		t.Fatalf("got %v", err)
	}
	proc.mustSet(SourceConfig{Name: "pacs", Credential: testCredential("s"), Provider: unreachableProvider{}})
	if proc.source.Key() != key {
		t.Fatal("another key")
	}
	if err := r.Probe(t.Context()); err != nil {
		t.Errorf("probe with the renewed provider: %v", err)
	}
	proc.manager.mu.Lock()
	delete(proc.manager.keys, key) // as if the secret had been rotated
	proc.manager.mu.Unlock()
	if err := r.Probe(t.Context()); err != nil {
		t.Errorf("probe of a key that is no longer configured: %v", err)
	}
}

func TestError_AlwaysLogsAHint(t *testing.T) {
	loggedHint := func(e *Error) any { attrs := e.logAttrs(); return attrs[len(attrs)-1] }
	bugAdvice := loggedHint(&Error{Code: provider.CodeInternal})
	if bugAdvice == "" || loggedHint(&Error{Code: "NEW-001"}) != bugAdvice {
		t.Errorf("an internal error and an unknown code must have the same advice, got %q", bugAdvice)
	}
	for _, code := range []provider.Code{
		provider.CodeAcquisition, provider.CodeExpired, provider.CodeRefreshDue, provider.CodeValidation, provider.CodeResponse,
		provider.CodeRefresh, provider.CodeTimeout, provider.CodeConnection, provider.CodeTLS, provider.CodeCredentials,
		provider.CodeScope, provider.CodeUnavailable, provider.CodeConfigInvalid,
	} {
		if hint := loggedHint(&Error{Code: code}); hint == "" || hint == bugAdvice {
			t.Errorf("%s has no advice of its own: %q", code, hint)
		}
	}
	if hint := loggedHint(&Error{Code: provider.CodeTLS, Hint: "renew it"}); hint != "renew it" {
		t.Errorf("the error's own hint was replaced by %q", hint)
	}
	if hint := loggedHint(newError("pacs", backend.ErrClosed)); hint != hintStopping.String() {
		t.Errorf("a closed cache has the hint %q", hint)
	}
}
