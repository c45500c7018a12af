// Package jwt reads the claims of a JSON Web Token (RFC 7519) without verifying its signature.
package jwt

import (
	"encoding/base64"
	"encoding/json"
	"net/http"
	"strings"
	"time"
)

// DecodeClaims decodes the payload of a token into claims, as json.Unmarshal does. It returns false
// if the token is not a JWT, or if the payload does not fit.
func DecodeClaims(token string, claims any) bool {
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return false
	}
	payload, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(parts[1], "="))
	return err == nil && json.Unmarshal(payload, claims) == nil
}

// maxLag limits the result of ClockLag, so that an absurd claim or date cannot overflow a duration. No
// token is used for longer.
const maxLag = 24 * time.Hour

// ClockLag returns how long the clock of a response's sender needs to reach the token's issue time, which
// is the later of the claims nbf and iat (RFC 7519, 4.1). It returns 0 if that time has come, if the
// token is not a JWT, or if the response has no Date. The local clock plays no part, because it may
// be wrong too. A server that lags rejects a new token, unless it allows for clock skew.
func ClockLag(token string, response http.Header) time.Duration {
	var claims struct {
		NotBefore float64 `json:"nbf"`
		IssuedAt  float64 `json:"iat"`
	}
	date, err := http.ParseTime(response.Get("Date"))
	if err != nil || !DecodeClaims(token, &claims) {
		return 0
	}
	seconds := max(claims.NotBefore, claims.IssuedAt) - float64(date.Unix())
	// Date has whole seconds, so a fraction of a second in a claim is no sign of a wrong clock.
	return time.Duration(min(max(0, seconds), maxLag.Seconds())) * time.Second
}
