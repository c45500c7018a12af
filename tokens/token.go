package tokens

import (
	"fmt"
	"io"
	"log/slog"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/secret"
)

// Token is one granted bearer token, ready to be sent. It is one pointer wide,
// immutable, and shows itself as "[redacted]" in fmt, slog and JSON. The zero
// Token is invalid.
type Token struct{ g *grantedToken }

// grantedToken is what a Token points to. Times are on the clock that began at base.
type grantedToken struct {
	header      *string // finished: scheme, space, token; a pointer, as fmt can dump the struct that Token points to
	scheme      string
	stamp       backend.Stamp
	origin      backend.Origin
	cred        *activeCredential
	base        time.Time
	requestedAt time.Duration // when the provider was asked for it, or later
	refreshAt   time.Duration // renewed from here on
	usableUntil time.Duration // not handed out from here on
	assumed     bool
	acceptance  *acceptanceState // shared by all grants of the same bytes
}

// belongsTo reports whether g, if there is one, is a credential's.
func (g *grantedToken) belongsTo(c *activeCredential) bool { return g != nil && g.cred.key == c.key }

// withSchedule returns a copy of g with another span.
func (g *grantedToken) withSchedule(refreshAt, usableUntil time.Duration) *grantedToken {
	c := *g
	c.refreshAt, c.usableUntil = refreshAt, usableUntil
	return &c
}

// makesRedundant reports whether an entry of a credential's gives way to g.
func (g *grantedToken) makesRedundant(c *activeCredential, e backend.Entry, now time.Duration) bool {
	return g.belongsTo(c) && now < g.usableUntil && !e.Newer(g.stamp)
}

// isReplacementFor reports whether a token, if there is one, has replaced a refused one and may
// be sent now.
func (g *grantedToken) isReplacementFor(rejected *grantedToken, now time.Duration) bool {
	if g == nil || now >= g.usableUntil || g.stamp.ID == rejected.stamp.ID {
		return false
	}
	return g.cred.key != rejected.cred.key || g.stamp.Newer(rejected.stamp)
}

// isSameAndAccepted reports whether g, if there is one, is a refused token that may be sent now and
// that the server has taken.
func (g *grantedToken) isSameAndAccepted(rejected *grantedToken, now time.Duration) bool {
	return g != nil && now < g.usableUntil && g.stamp.ID == rejected.stamp.ID && g.acceptance.accepted.Load()
}

// Header returns the value of the Authorization header.
func (t Token) Header() string {
	if t.g == nil {
		return ""
	}
	return *t.g.header
}

// Scheme returns the authentication scheme, "Bearer".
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
	return (*t.g.header)[len(t.g.scheme)+1:]
}

// Valid reports whether the token may still be sent.
func (t Token) Valid() bool { return t.g != nil && time.Since(t.g.base) < t.g.usableUntil }

// Expiry returns the instant from which the token is no longer handed out. It
// carries a monotonic reading, so comparing it with time.Now is safe.
func (t Token) Expiry() time.Time {
	if t.g == nil {
		return time.Time{}
	}
	return t.g.base.Add(t.g.usableUntil)
}

// ID names the acquisition that the token came from.
func (t Token) ID() backend.ID {
	if t.g == nil {
		return backend.ID{}
	}
	return t.g.stamp.ID
}

// Origin returns where this process found the token.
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
