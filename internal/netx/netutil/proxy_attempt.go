package netutil

import (
	"context"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"os"
	"sync"
	"sync/atomic"
)

// ProxyFunc returns the Proxy function of an http.Transport. It follows ProxyFor, and tries no other
// route, because tokens and images must not bypass a proxy that is down. If the request's context has
// a ProxyAttempt, the function returns the same result on every call for that attempt.
func ProxyFunc(configured string) func(*http.Request) (*url.URL, error) {
	return func(req *http.Request) (*url.URL, error) {
		attempt, tracked := req.Context().Value(attemptKey{}).(*ProxyAttempt)
		if !tracked {
			return ProxyFor(req.URL, configured)
		}
		attempt.once.Do(func() {
			attempt.route = curlRoute(req.URL, configured, os.Getenv)
			attempt.ambiguity = FindProxyAmbiguity(req.URL, configured, os.Getenv)
			if report, ok := req.Context().Value(ambiguityTraceKey{}).(func(*ProxyAmbiguity)); ok {
				report(attempt.ambiguity)
			}
		})
		return attempt.route.proxy, attempt.route.err
	}
}

type attemptKey struct{}

// ProxyAttempt records the route of one request, so that the sender can explain a failure without
// knowing the transport's settings. If the transport does not use ProxyFunc, the attempt stays empty.
type ProxyAttempt struct {
	once      sync.Once
	route     proxyRoute
	ambiguity *ProxyAmbiguity

	hasConnected atomic.Bool
}

// WithProxyAttempt returns the context for one request.
func WithProxyAttempt(ctx context.Context) (context.Context, *ProxyAttempt) {
	attempt := new(ProxyAttempt)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { attempt.hasConnected.Store(true) },
	})
	return context.WithValue(ctx, attemptKey{}, attempt), attempt
}

// Explain returns the request's error, wrapped in an *AmbiguousProxyError if the proxy variables
// are ambiguous. If the route has led to a server, the variables are not the cause.
func (a *ProxyAttempt) Explain(err error) error {
	if a.ambiguity == nil || a.hasConnected.Load() || IsTLS(err) {
		return err
	}
	return &AmbiguousProxyError{Hint: a.ambiguity.String(), Err: err}
}

type ambiguityTraceKey struct{}

// WithAmbiguityTrace returns a context that reports the ambiguity of a route, or nil, as soon as it is chosen.
// It is for a caller that stops waiting before the connection fails, as behind a firewall that drops packets.
func WithAmbiguityTrace(ctx context.Context, report func(*ProxyAmbiguity)) context.Context {
	return context.WithValue(ctx, ambiguityTraceKey{}, report)
}

// AmbiguousProxyError is the error of a request for whose host the proxy variables are ambiguous.
type AmbiguousProxyError struct {
	Hint string // It names the variable and the setting that ends the ambiguity.
	Err  error
}

// Error implements error.
func (e *AmbiguousProxyError) Error() string { return e.Err.Error() }

// Unwrap returns the request's own error.
func (e *AmbiguousProxyError) Unwrap() error { return e.Err }

// ExplainingTransport sends each request with a ProxyAttempt, so that its errors name an ambiguous
// proxy variable.
type ExplainingTransport struct{ *http.Transport }

// RoundTrip implements http.RoundTripper.
func (t ExplainingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, attempt := WithProxyAttempt(req.Context())
	resp, err := t.Transport.RoundTrip(req.WithContext(ctx))
	if err != nil {
		return nil, attempt.Explain(err)
	}
	return resp, nil
}
