package jwt

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Claims holds the JWT claims that describe a token's permissions. They are not verified.
type Claims struct {
	Issuer   string    `json:"issuer,omitempty"`
	Audience []string  `json:"audience,omitempty"`
	Scopes   []string  `json:"scopes,omitempty"`
	Roles    []string  `json:"roles,omitempty"`
	Expires  time.Time `json:"expires,omitzero"` // zero if the token has no usable exp claim
}

// maxExpiryUnix is the end of the year 9999. Later times cannot be encoded as JSON.
const maxExpiryUnix = 253402300800

// ReadClaims extracts a fixed set of claims from a JWT (RFC 7519). It ignores all other claims,
// because they can identify people. It returns false if the token is not a JWT; only the provider
// can read such a token.
func ReadClaims(token string) (c Claims, ok bool) {
	var payload struct {
		Iss   claimList   `json:"iss"`
		Aud   claimList   `json:"aud"`
		Scope claimList   `json:"scope"`
		Scp   claimList   `json:"scp"` // Entra ID, Okta
		Roles claimList   `json:"roles"`
		Exp   json.Number `json:"exp"`
		keycloakClaims
	}
	if !DecodeClaims(token, &payload) {
		return c, false
	}
	if exp, err := payload.Exp.Float64(); err == nil && exp > 0 && exp < maxExpiryUnix {
		c.Expires = time.Unix(int64(exp), 0).UTC()
	}
	c.Issuer = strings.Join(payload.Iss, " ")
	c.Audience = payload.Aud
	c.Scopes = slices.Concat(payload.Scope, payload.Scp)
	c.Roles = mergeRoles(payload.Roles, payload.keycloakClaims)
	return c, true
}

// claimList is a claim that is either a space-separated string or an array of strings. Values of
// any other type are ignored.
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

// String summarizes the audience, scopes, roles and issuer in one line.
func (c Claims) String() string {
	text := fmt.Sprintf("for %s; scopes: %s; roles: %s", formatList(c.Audience, "no audience"), formatList(c.Scopes, "none"), formatList(c.Roles, "none"))
	if c.Issuer != "" {
		text += fmt.Sprintf("; issuer: %.*q", maxItemLength, c.Issuer)
	}
	return text
}

// These limits keep the result of Claims.String short enough to read.
const (
	maxListItems  = 8
	maxItemLength = 120
)

// formatList quotes, truncates and joins items. It returns ifEmpty if there are none.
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
