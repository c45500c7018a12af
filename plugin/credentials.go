package main

import (
	"crypto/rand"
	"log/slog"
	"net/http"

	"orthanc-oauth/internal/netx/httpauth"
)

// loopbackCredentials protect the loopback listener from other users of the machine. They are
// generated anew each time the plugin is loaded.
type loopbackCredentials struct{ user, password string }

func newLoopbackCredentials() loopbackCredentials {
	return loopbackCredentials{user: userPrefix + rand.Text()[:8], password: rand.Text()}
}

// String keeps the password out of logs.
func (c loopbackCredentials) String() string { return c.user + ":(redacted)" }

// GoString keeps the password out of %#v.
func (c loopbackCredentials) GoString() string { return c.String() }

// LogValue keeps the password out of structured logs.
func (c loopbackCredentials) LogValue() slog.Value { return slog.StringValue(c.String()) }

// authorize returns nil for a request that carries the credentials.
func (c loopbackCredentials) authorize(r *http.Request) error {
	return httpauth.Credential(c.user, c.password)(r)
}
