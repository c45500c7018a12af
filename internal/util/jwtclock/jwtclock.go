// Package jwtclock recognizes a server whose clock has not reached the start of a token's validity.
// Such a server rejects a new token unless it allows for clock skew.
package jwtclock

import (
	"encoding/base64"
	"encoding/json"
	"net/http"
	"strings"
	"time"
)

// maxLag limits the result of Lag, so that an absurd claim or date cannot overflow a duration. No
// token is used for longer.
const maxLag = 24 * time.Hour

// Lag returns how long the clock of a response's sender needs to reach the token's issue time, which
// is the later of the claims nbf and iat (RFC 7519, 4.1). It returns 0 if that time has come, if the
// token is not a JWT, or if the response has no Date. The local clock plays no part, because it may
// be wrong too.
func Lag(token string, response http.Header) time.Duration {
	date, err := http.ParseTime(response.Get("Date"))
	parts := strings.Split(token, ".")
	if err != nil || len(parts) != 3 {
		return 0
	}
	var claims struct {
		NotBefore float64 `json:"nbf"`
		IssuedAt  float64 `json:"iat"`
	}
	payload, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(parts[1], "="))
	if err != nil || json.Unmarshal(payload, &claims) != nil {
		return 0
	}
	seconds := max(claims.NotBefore, claims.IssuedAt) - float64(date.Unix())
	// Date has whole seconds, so a fraction of a second in a claim is no sign of a wrong clock.
	return time.Duration(min(max(0, seconds), maxLag.Seconds())) * time.Second
}
