package doctor

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

// Claims is what a token allows, by its own words.
type Claims struct {
	Issuer   string    `json:"issuer,omitempty"`
	Audience []string  `json:"audience,omitempty"`
	Scopes   []string  `json:"scopes,omitempty"`
	Roles    []string  `json:"roles,omitempty"`
	Expires  time.Time `json:"expires,omitzero"` // zero where it does not say
}

// lastSecond is the end of the year 9999: later ones cannot be written as JSON.
const lastSecond = 253402300800

// ReadClaims reads a few claims of a JWT (RFC 7519), always the same ones: others name
// people. It is false for a token that is none, which only its provider can read.
func ReadClaims(token string) (c Claims, ok bool) {
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return c, false
	}
	raw, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(parts[1], "="))
	var said struct {
		Iss   words       `json:"iss"`
		Aud   words       `json:"aud"`
		Scope words       `json:"scope"`
		Scp   words       `json:"scp"` // Entra ID, Okta
		Roles words       `json:"roles"`
		Exp   json.Number `json:"exp"`
	}
	if err != nil || json.Unmarshal(raw, &said) != nil {
		return c, false
	}
	if exp, err := said.Exp.Float64(); err == nil && exp > 0 && exp < lastSecond {
		c.Expires = time.Unix(int64(exp), 0).UTC()
	}
	c.Issuer, c.Audience, c.Scopes, c.Roles = strings.Join(said.Iss, " "), said.Aud, append(said.Scope, said.Scp...), said.Roles
	return c, true
}

// words are a string of words, or a list of them. Whatever else stands there is none.
type words []string

// UnmarshalJSON implements json.Unmarshaler.
func (w *words) UnmarshalJSON(raw []byte) error {
	var text string
	if json.Unmarshal(raw, &text) == nil {
		*w = strings.Fields(text)
		return nil
	}
	var list []any
	_ = json.Unmarshal(raw, &list)
	for _, item := range list {
		if text, isText := item.(string); isText {
			*w = append(*w, text)
		}
	}
	return nil
}

// String says it in a line.
func (c Claims) String() string {
	return fmt.Sprintf("for %s; scopes: %s; roles: %s", list(c.Audience, "no audience"), list(c.Scopes, "none"), list(c.Roles, "none"))
}

// Bounds of what a line shows of a token: people read it.
const (
	maxWords = 8
	maxWord  = 120
)

func list(words []string, none string) string {
	if len(words) == 0 {
		return none
	}
	var shown []string
	for _, w := range words[:min(len(words), maxWords)] {
		shown = append(shown, fmt.Sprintf("%.*q", maxWord, w))
	}
	if more := len(words) - maxWords; more > 0 {
		shown = append(shown, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(shown, ", ")
}
