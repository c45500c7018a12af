package tokens

import (
	"fmt"
	"io"
	"log/slog"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/secret"
)

// Token is a bearer token that is ready to be sent. It is immutable, has the size of a pointer, and
// appears as "[redacted]" in fmt, slog and JSON. The zero Token is invalid.
type Token struct{ g *grantedToken }

// grantedToken is the decrypted token that a Token points to. Its times are relative to base.
type grantedToken struct {
	header      *string // the Authorization value; a pointer, so that fmt prints only an address if it dumps this struct
	scheme      string
	stamp       backend.Stamp
	origin      backend.Origin
	cred        *activeCredential
	base        time.Time
	requestedAt time.Duration // when the token was requested from the provider, or later
	refreshAt   time.Duration // the token is renewed from then on
	usableUntil time.Duration // the token is not handed out from then on
	assumed     bool
	repeated    bool             // the node that requested the token had seen it before
	acceptance  *acceptanceState // shared by all copies of the same token
}

// authorizationHeader returns the Authorization value for a token. Without a scheme it has no space,
// because HTTP/2 would send a leading space as part of the value.
func authorizationHeader(scheme, token string) string {
	if scheme == "" {
		return token
	}
	return scheme + " " + token
}

// belongsTo reports whether g, which may be nil, has the same cache key as c.
func (g *grantedToken) belongsTo(c *activeCredential) bool { return g != nil && g.cred.key == c.key }

// withSchedule returns a copy of g with other refresh and expiry times.
func (g *grantedToken) withSchedule(refreshAt, usableUntil time.Duration) *grantedToken {
	c := *g
	c.refreshAt, c.usableUntil = refreshAt, usableUntil
	return &c
}

// isValidAndNotOlderThan reports whether g is a valid token of c that is at least as new as the entry.
func (g *grantedToken) isValidAndNotOlderThan(c *activeCredential, e backend.Entry, now time.Duration) bool {
	return g.belongsTo(c) && now < g.usableUntil && !e.Newer(g.stamp)
}

// isReplacementFor reports whether g, which may be nil, is valid and supersedes the rejected token.
func (g *grantedToken) isReplacementFor(rejected *grantedToken, now time.Duration) bool {
	if g == nil || now >= g.usableUntil || g.stamp.ID == rejected.stamp.ID {
		return false
	}
	return g.cred.key != rejected.cred.key || g.stamp.Newer(rejected.stamp)
}

// isSameAndAccepted reports whether g, which may be nil, is the same token as rejected, is still
// valid, and has been accepted by the server.
func (g *grantedToken) isSameAndAccepted(rejected *grantedToken, now time.Duration) bool {
	return g != nil && now < g.usableUntil && g.stamp.ID == rejected.stamp.ID && g.acceptance.responses.accepted.Load()
}

// Header returns the value of the Authorization header.
func (t Token) Header() string {
	if t.g == nil {
		return ""
	}
	return *t.g.header
}

// Scheme returns the authentication scheme, which is "Bearer" unless a program's own Fetcher has set another.
func (t Token) Scheme() string {
	if t.g == nil {
		return ""
	}
	return t.g.scheme
}

// Reveal returns the token without its scheme.
func (t Token) Reveal() string {
	if t.g == nil {
		return ""
	}
	if t.g.scheme == "" {
		return *t.g.header
	}
	return (*t.g.header)[len(t.g.scheme)+1:]
}

// Valid reports whether the token may still be sent.
func (t Token) Valid() bool { return t.g != nil && time.Since(t.g.base) < t.g.usableUntil }

// Expiry returns the time from which the token is no longer handed out. It includes a monotonic
// clock reading, so comparing it with time.Now is safe.
func (t Token) Expiry() time.Time {
	if t.g == nil {
		return time.Time{}
	}
	return t.g.base.Add(t.g.usableUntil)
}

// ID returns an identifier of the token that does not reveal it.
func (t Token) ID() backend.ID {
	if t.g == nil {
		return backend.ID{}
	}
	return t.g.stamp.ID
}

// Origin returns where this process got the token from.
func (t Token) Origin() backend.Origin {
	if t.g == nil {
		return ""
	}
	return t.g.origin
}

// String implements fmt.Stringer.
func (Token) String() string { return secret.Redacted }

// Format implements fmt.Formatter for every verb.
func (Token) Format(f fmt.State, _ rune) {
	io.WriteString(f, secret.Redacted) //nolint:errcheck // fmt.State reports no errors
}

// LogValue implements slog.LogValuer.
func (Token) LogValue() slog.Value { return slog.StringValue(secret.Redacted) }

// MarshalText implements encoding.TextMarshaler, and so JSON.
func (Token) MarshalText() ([]byte, error) { return []byte(secret.Redacted), nil }
