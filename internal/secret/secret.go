// Package secret provides [Text], a string type for values that must not appear in logs, files or
// responses. Only [Text.Reveal] returns the value.
//
// It imports only the standard library, so that every package may use it.
package secret

import (
	"fmt"
	"io"
	"log/slog"
)

// Redacted is printed in place of a secret.
const Redacted = "[redacted]"

// Text is a secret string. fmt, slog and JSON print it as "[redacted]", or as an empty string if it
// is empty. It can be decoded from JSON and text.
//
// The value is stored behind a pointer. If a Text is in an unexported field of a struct, fmt prints
// it without calling its methods, and the pointer ensures that only an address appears. As a
// consequence, two Texts must not be compared with ==.
type Text struct{ p *string }

// New wraps text.
func New(text string) Text { return Text{p: &text} }

// Reveal returns the secret in plain text.
func (t Text) Reveal() string {
	if t.p == nil {
		return ""
	}
	return *t.p
}

// IsZero reports whether the secret is empty.
func (t Text) IsZero() bool { return t.Reveal() == "" }

// String implements fmt.Stringer.
func (t Text) String() string {
	if t.IsZero() {
		return ""
	}
	return Redacted
}

// Format implements fmt.Formatter for every verb.
func (t Text) Format(f fmt.State, _ rune) {
	io.WriteString(f, t.String()) //nolint:errcheck // fmt.State reports no errors
}

// LogValue implements slog.LogValuer.
func (t Text) LogValue() slog.Value { return slog.StringValue(t.String()) }

// MarshalText implements encoding.TextMarshaler, which encoding/json also uses. It returns the
// redacted form.
func (t Text) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler, which encoding/json also uses.
func (t *Text) UnmarshalText(text []byte) error {
	*t = New(string(text))
	return nil
}
