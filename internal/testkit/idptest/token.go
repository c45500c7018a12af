package idptest

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// TokenState is the state of a token according to the provider.
type TokenState string

// The states of a token.
const (
	Live    TokenState = "live"
	Expired TokenState = "expired"
	Revoked TokenState = "revoked"
	Unknown TokenState = "unknown"
)

type issuedToken struct {
	client  string
	expires time.Time // has a monotonic reading, so a jump of the wall clock expires no token
	revoked bool
}

// maxTokens limits how many tokens are remembered. The chaos runs issue a few thousand.
const maxTokens = 1 << 17

func (i *IdP) issueAndWriteToken(w http.ResponseWriter, entry *Request, req tokenRequest, response Response) {
	token, remaining := i.issueToken(req.id, response)
	i.recordOutcome(entry, "granted")
	i.recordToken(entry, token)
	for name, value := range response.Header {
		w.Header().Set(name, value)
	}
	w.Header().Set("Cache-Control", "no-store")
	writeResponse(w, statusOr(response.Status, http.StatusOK), "application/json", grantBody(token, remaining, response))
}

// issueToken returns the token for a scripted response, and its remaining lifetime.
func (i *IdP) issueToken(client string, response Response) (string, time.Duration) {
	i.mu.Lock()
	defer i.mu.Unlock()
	last := i.last[client]
	if t := i.tokens[last]; response.Repeat && t != nil && time.Now().Before(t.expires) {
		return last, time.Until(t.expires)
	}
	lifetime := response.Lifetime
	if lifetime == 0 {
		lifetime = i.opts.Lifetime
	}
	token := response.AccessToken
	if token == "" {
		token = i.newToken(client, lifetime)
	}
	for _, t := range i.tokens {
		t.revoked = t.revoked || i.single && t.client == client
	}
	if len(i.tokens) >= maxTokens {
		clear(i.tokens) // A run that has issued this many tokens no longer uses its early ones.
	}
	i.tokens[token] = &issuedToken{client: client, expires: time.Now().Add(lifetime)}
	i.last[client] = token
	return token, lifetime
}

// newToken returns a new random token, either opaque or in the form of a JWT.
func (i *IdP) newToken(client string, lifetime time.Duration) string {
	var id [16]byte
	rand.Read(id[:])
	if !i.opts.JWT {
		return "idptest-" + hex.EncodeToString(id[:])
	}
	now := i.now()
	claims := map[string]any{"sub": client, "jti": hex.EncodeToString(id[:]), "iat": now.Unix(), "exp": now.Add(lifetime).Unix()}
	return encodeSegment(map[string]any{"alg": "none", "typ": "JWT"}) + "." + encodeSegment(claims) + "."
}

func encodeSegment(v map[string]any) string {
	raw, err := json.Marshal(v)
	if err != nil {
		panic(err) // the map holds only strings and numbers
	}
	return base64.RawURLEncoding.EncodeToString(raw)
}

// grantBody returns the JSON body of a successful token response.
func grantBody(token string, remaining time.Duration, response Response) string {
	fields := map[string]json.RawMessage{"access_token": jsonString(token)}
	switch {
	case response.NoExpiresIn:
	case response.ExpiresIn != nil:
		fields["expires_in"] = response.ExpiresIn
	default:
		fields["expires_in"] = fmt.Appendf(nil, "%d", int64(remaining.Seconds()))
	}
	if !response.NoTokenType {
		fields["token_type"] = jsonString(stringOr(response.TokenType, "Bearer"))
	}
	if response.Scope != "" {
		fields["scope"] = jsonString(response.Scope)
	}
	// The JSON is assembled by hand, so that ExpiresIn can be invalid JSON.
	parts := make([]string, 0, len(fields))
	for _, name := range []string{"access_token", "token_type", "expires_in", "scope"} {
		if v, ok := fields[name]; ok {
			parts = append(parts, fmt.Sprintf("%q:%s", name, v))
		}
	}
	return "{" + strings.Join(parts, ",") + "}"
}

func jsonString(s string) json.RawMessage {
	raw, err := json.Marshal(s)
	if err != nil {
		panic(err) // a string always marshals
	}
	return raw
}

func stringOr(s, otherwise string) string {
	if s != "" {
		return s
	}
	return otherwise
}

// State returns the current state of a token.
func (i *IdP) State(token string) TokenState {
	i.mu.Lock()
	defer i.mu.Unlock()
	t := i.tokens[token]
	switch {
	case t == nil:
		return Unknown
	case t.revoked:
		return Revoked
	case !time.Now().Before(t.expires):
		return Expired
	}
	return Live
}

// Revoke revokes one token and reports whether it was known.
func (i *IdP) Revoke(token string) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	t := i.tokens[token]
	if t != nil {
		t.revoked = true
	}
	return t != nil
}

// RevokeAll revokes every token issued so far and returns how many were live.
func (i *IdP) RevokeAll() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	n := 0
	now := time.Now()
	for _, t := range i.tokens {
		if !t.revoked && now.Before(t.expires) {
			n++
		}
		t.revoked = true
	}
	return n
}

// Tokens returns every token issued so far, in no particular order. Tests use them as canaries that
// must not appear in any log.
func (i *IdP) Tokens() []string {
	i.mu.Lock()
	defer i.mu.Unlock()
	out := make([]string, 0, len(i.tokens))
	for t := range i.tokens {
		out = append(out, t)
	}
	return out
}

// serveIntrospection implements RFC 7662, with the token's state as an extra field.
func (i *IdP) serveIntrospection(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, 1<<20)
	if r.Method != http.MethodPost || r.ParseForm() != nil {
		http.Error(w, "POST token=...", http.StatusBadRequest)
		return
	}
	state := i.State(r.PostForm.Get("token"))
	writeJSON(w, http.StatusOK, map[string]any{"active": state == Live, "state": state})
}

// Introspect returns a function that requests a token's state from a provider. base is the
// provider's URL without a path. Use it for a Gate that runs in another process than the provider.
func Introspect(base string, client *http.Client) func(token string) TokenState {
	return func(token string) TokenState {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		var body struct {
			State TokenState `json:"state"`
		}
		form := url.Values{"token": {token}}.Encode()
		if err := callJSON(ctx, client, base+"/introspect", "application/x-www-form-urlencoded", form, &body); err != nil {
			return Unknown // a gate that cannot reach the provider accepts no token
		}
		return body.State
	}
}
