package main

import (
	"crypto/rand"
	"log/slog"
	"net/http"

	"orthanc-oauth/internal/netx/httpauth"
)

// credentials protect the loopback listener from other users of the machine. They
// live as long as the plugin is loaded.
type credentials struct{ user, password string }

func newCredentials() credentials {
	return credentials{user: userPrefix + rand.Text()[:8], password: rand.Text()}
}

// String keeps the password out of logs.
func (c credentials) String() string { return c.user + ":(redacted)" }

// GoString keeps the password out of %#v.
func (c credentials) GoString() string { return c.String() }

// LogValue keeps the password out of structured logs.
func (c credentials) LogValue() slog.Value { return slog.StringValue(c.String()) }

// authorize returns nil for a request that carries the credentials.
func (c credentials) authorize(r *http.Request) error {
	return httpauth.Credential(c.user, c.password)(r)
}
