package provider

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/flate"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	maxBody  = 1 << 20  // a token response is a few kilobytes
	maxToken = 64 << 10 // larger ones fit into no server's header limits
	// MaxLifetime is the clamp of a token's life.
	MaxLifetime = 24 * time.Hour
	// DefaultAssumedLifetime is taken where the provider names no usable one.
	DefaultAssumedLifetime = 5 * time.Minute
	// absurdSeconds is 31 years: an instant sent as a duration, not a lifetime.
	absurdSeconds = 1e9
)

// Response is a token as the provider granted it.
type Response struct {
	AccessToken Secret
	Scheme      string        // always "Bearer": some servers refuse other spellings
	Lifetime    time.Duration // whole seconds, at most MaxLifetime
	Assumed     bool          // the provider named no usable lifetime
	Sent        time.Time     // before the request was written that brought it, so before it was issued; zero: not known
	Requests    int           // how many requests were sent; 0 counts as 1
	Warnings    []string      // in what the answer is not as RFC 6749 wants it; no word of the provider's
}

// wireResponse holds the fields of a token response or error that are read. All are
// raw: a field of a surprising type must not hide the others.
type wireResponse struct {
	AccessToken json.RawMessage `json:"access_token"`
	TokenType   json.RawMessage `json:"token_type"`
	ExpiresIn   json.RawMessage `json:"expires_in"`
	ExpiresOn   json.RawMessage `json:"expires_on"` // Entra ID's first version, and what gives managed identities
	ExpiresAt   json.RawMessage `json:"expires_at"`
	Error       json.RawMessage `json:"error"`

	// What Google's generateAccessToken writes in their place.
	GoogleToken json.RawMessage `json:"accessToken"`
	GoogleEnd   json.RawMessage `json:"expireTime"`
}

var (
	errTooLarge = fmt.Errorf("body exceeds %d bytes", maxBody)
	errNoJSON   = errors.New("body is not a JSON object")
	errNoToken  = errors.New("no access_token")
	errBadToken = fmt.Errorf("access_token is not 1 to %d visible ASCII characters", maxToken)
)

// readBody reads no more than maxBody.
func readBody(r io.Reader) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(r, maxBody+1))
	if err != nil {
		return nil, err
	}
	if len(body) > maxBody {
		return nil, errTooLarge
	}
	return body, nil
}

// decompressedBody reads the body of an answer that came packed. Nobody has to ask for it: boxes on
// the way pack what they please, and gzip is told by how it begins.
func decompressedBody(resp *http.Response) io.Reader {
	body := bufio.NewReader(resp.Body)
	head, _ := body.Peek(2) // a failure is met again by whoever reads
	switch {
	case string(head) == "\x1f\x8b":
		if plain, err := gzip.NewReader(body); err == nil {
			plain.Multistream(false) // what stands behind it is no part of the answer
			return plain
		}
	case strings.EqualFold(resp.Header.Get("Content-Encoding"), "deflate") && len(head) == 2 && head[0] != '{':
		if head[0]&0xf == 8 && (int(head[0])<<8|int(head[1]))%31 == 0 { // of zlib (RFC 1950), which some leave out
			body.Discard(2) //nolint:errcheck // they have been read
		}
		return flate.NewReader(body)
	}
	return body
}

// What is taken although it is wrong.
const (
	warnStatus = "a granted token came with another status than 200"
	warnType   = "token_type means bearer and does not say it; it is used as one"
)

// parseTokenResponse reads a successful answer, given at a time of the provider's clock. Errors
// hold no byte of it.
func parseTokenResponse(body []byte, now time.Time, assumed time.Duration) (Response, *Error) {
	var w wireResponse
	body = bytes.TrimPrefix(body, []byte("\xef\xbb\xbf"))
	// The text of a JSON error quotes the offending character.
	if json.Unmarshal(body, &w) != nil || !isObject(body) {
		return Response{}, badResponse(errNoJSON)
	}
	if len(w.AccessToken) == 0 {
		w.AccessToken = w.GoogleToken
	}
	token, ok := jsonString(w.AccessToken)
	if !ok || token == "" {
		return Response{}, missingTokenError(w)
	}
	if !isValidInHeader(token) {
		return Response{}, &Error{Code: CodeValidation, RetryAfter: badResponseBackoff, Err: errBadToken}
	}
	warning, err := checkTokenType(w.TokenType)
	if err != nil {
		return Response{}, &Error{Code: CodeResponse, RetryAfter: badResponseBackoff, Err: err}
	}
	r := Response{AccessToken: NewSecret(token), Scheme: "Bearer"}
	if warning != "" {
		r.Warnings = append(r.Warnings, warning)
	}
	r.Lifetime, r.Assumed = tokenLifetime(w, token, now, assumed)
	return r, nil
}

// badResponse is an answer that the provider need not have written.
func badResponse(err error) *Error {
	return &Error{Code: CodeResponse, Reach: Unanswered, RetryAfter: badResponseBackoff, Err: err}
}

// missingTokenError tells a refusal sent with status 200 from nonsense.
func missingTokenError(w wireResponse) *Error {
	code := knownOAuthCode(jsonStringOrEmpty(w.Error))
	if code == "" {
		return badResponse(errNoToken)
	}
	e := &Error{Status: http.StatusOK, OAuthError: code}
	e.applyRule(matchHintRule(e, new(errorResponse), new(url.URL)))
	return e
}

// isValidInHeader reports whether a token can stand in a header: visible ASCII only,
// so that no provider can add header lines to a request.
func isValidInHeader(token string) bool {
	return len(token) <= maxToken && !strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' })
}

// checkTokenType accepts the bearer type in any case, and its absence; and, with a warning,
// what can mean nothing else. Types that bind a token to a key are named, as an
// operator can switch them off.
func checkTokenType(raw json.RawMessage) (warning string, err error) {
	kind, ok := jsonString(raw)
	switch word := lowerAlphanumeric(kind); {
	case !ok:
	case kind == "" || strings.EqualFold(kind, "bearer"):
		return "", nil
	case word == "mac" || word == "dpop":
		return "", fmt.Errorf("token_type %s: only bearer tokens can be used", word)
	case slices.Contains(bearerSpellings, word):
		return warnType, nil
	}
	return "", errors.New("unsupported token_type: only bearer tokens can be used")
}

// bearerSpellings are what servers write where "Bearer" is due, by their letters.
var bearerSpellings = []string{
	"bearer", "bearertoken", "tokenbearer", "bearerauth", "bearerauthorization", "authorizationbearer", "oauthbearer", "oauth2bearer",
	"bearerjwt", "jwtbearer", "jwt", "accesstoken", "oauth", "oauth2", "oauthtoken",
	"urnietfparamsoauthtokentypeaccesstoken", "urnietfparamsoauthtokentypejwt", "urnietfparamsoauthtokentypebearer",
}

// tokenLifetime takes the shorter of what expires_in and an instant such as expires_on leave, as
// Azure may count expires_in from the issue of a token that it repeats. Or else it takes what
// a JWT says of itself, or else the assumed life.
func tokenLifetime(w wireResponse, token string, now time.Time, assumed time.Duration) (lifetime time.Duration, isAssumed bool) {
	lifetime = clampLifetime(parseNumber(w.ExpiresIn))
	for _, raw := range []json.RawMessage{w.ExpiresOn, w.ExpiresAt, w.GoogleEnd} {
		end := parseTimestamp(raw)
		until := end.Sub(now)
		if !end.IsZero() && until.Abs() <= time.Second { // its last second, as both times are cut to seconds
			until = time.Second
		}
		if left := clampLifetime(until.Seconds()); left > 0 && (lifetime == 0 || left < lifetime) {
			lifetime = left
		}
	}
	if lifetime == 0 {
		lifetime = jwtLifetime(token, now)
	}
	return cmp.Or(lifetime, assumed), lifetime == 0
}

// timestampLayouts are layouts of an instant in words: the standard's, those of App Service on Windows
// and on Linux, and those that MSAL reads besides. What names no zone is in UTC.
var timestampLayouts = []string{
	time.RFC3339, "1/2/2006 15:04:05 PM -07:00", "1/2/2006 15:04:05 -07:00", "1/2/2006 15:04:05", time.DateTime, time.RFC1123,
}

// minUnixSeconds and maxUnixSeconds bound what is an instant in seconds and not a
// duration or an instant in milliseconds: the years 2001 to 5138.
const minUnixSeconds, maxUnixSeconds = 1e9, 1e11

// parseTimestamp reads seconds or milliseconds since 1970, as a number or as a string, or
// a date in words. The zero time stands for anything else.
func parseTimestamp(raw json.RawMessage) time.Time {
	f := parseNumber(raw)
	if f >= maxUnixSeconds {
		f /= 1000
	}
	if f >= minUnixSeconds && f < maxUnixSeconds {
		return time.Unix(int64(f), 0)
	}
	date := strings.TrimSpace(jsonStringOrEmpty(raw))
	for _, layout := range timestampLayouts {
		if t, err := time.Parse(layout, date); err == nil {
			return t
		}
	}
	return time.Time{}
}

// parseNumber reads a JSON number or a string that holds one; NaN stands for
// anything else.
func parseNumber(raw json.RawMessage) float64 {
	digits := string(raw)
	if s, ok := jsonString(raw); ok {
		digits = strings.TrimSpace(s)
	}
	f, err := strconv.ParseFloat(digits, 64)
	if err != nil {
		return math.NaN()
	}
	return f
}

// clampLifetime floors and clamps a lifetime; 0 means that it is none.
func clampLifetime(f float64) time.Duration {
	if math.IsNaN(f) || f < 1 || f >= absurdSeconds {
		return 0
	}
	return min(time.Duration(f)*time.Second, MaxLifetime)
}

// jwtLifetime returns what is left of a JWT at a time, or 0. It may have been issued long
// before, so that exp - iat is too much; it is the most where the time is of a wrong clock.
// The signature is not looked at: the claims only replace a guess, and came over the same
// connection.
func jwtLifetime(token string, now time.Time) time.Duration {
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return 0
	}
	payload, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(parts[1], "="))
	if err != nil {
		return 0
	}
	var claims struct {
		Exp json.RawMessage `json:"exp"`
		Iat json.RawMessage `json:"iat"`
	}
	if json.Unmarshal(payload, &claims) != nil {
		return 0
	}
	since := float64(now.Unix())
	if issued := parseNumber(claims.Iat); issued > since {
		since = issued
	}
	return clampLifetime(parseNumber(claims.Exp) - since)
}
