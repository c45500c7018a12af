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

// maxExpiryUnix is the end of the year 9999: later ones cannot be written as JSON.
const maxExpiryUnix = 253402300800

// ReadClaims reads a few claims of a JWT (RFC 7519), always the same ones: others name
// people. It is false for a token that is none, which only its provider can read.
func ReadClaims(token string) (c Claims, ok bool) {
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return c, false
	}
	raw, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(parts[1], "="))
	var payload struct {
		Iss   claimList   `json:"iss"`
		Aud   claimList   `json:"aud"`
		Scope claimList   `json:"scope"`
		Scp   claimList   `json:"scp"` // Entra ID, Okta
		Roles claimList   `json:"roles"`
		Exp   json.Number `json:"exp"`
	}
	if err != nil || json.Unmarshal(raw, &payload) != nil {
		return c, false
	}
	if exp, err := payload.Exp.Float64(); err == nil && exp > 0 && exp < maxExpiryUnix {
		c.Expires = time.Unix(int64(exp), 0).UTC()
	}
	c.Issuer, c.Audience, c.Scopes, c.Roles = strings.Join(payload.Iss, " "), payload.Aud, append(payload.Scope, payload.Scp...), payload.Roles
	return c, true
}

// claimList are a string of words, or a list of them. Whatever else stands there is none.
type claimList []string

// UnmarshalJSON implements json.Unmarshaler.
func (l *claimList) UnmarshalJSON(raw []byte) error {
	var text string
	if json.Unmarshal(raw, &text) == nil {
		*l = strings.Fields(text)
		return nil
	}
	var list []any
	_ = json.Unmarshal(raw, &list)
	for _, item := range list {
		if text, isText := item.(string); isText {
			*l = append(*l, text)
		}
	}
	return nil
}

// String says it in a line.
func (c Claims) String() string {
	return fmt.Sprintf("for %s; scopes: %s; roles: %s", formatList(c.Audience, "no audience"), formatList(c.Scopes, "none"), formatList(c.Roles, "none"))
}

// Bounds of what a line shows of a token: people read it.
const (
	maxListItems  = 8
	maxItemLength = 120
)

func formatList(items []string, ifEmpty string) string {
	if len(items) == 0 {
		return ifEmpty
	}
	var quoted []string
	for _, item := range items[:min(len(items), maxListItems)] {
		quoted = append(quoted, fmt.Sprintf("%.*q", maxItemLength, item))
	}
	if more := len(items) - maxListItems; more > 0 {
		quoted = append(quoted, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(quoted, ", ")
}
