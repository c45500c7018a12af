package idptest

import (
	"crypto"
	"crypto/subtle"
	"encoding/base64"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// Client is one registered client.
type Client struct {
	ID string `json:"id"`
	// Secrets are the secrets that are currently accepted. There are two during a rotation.
	Secrets []string `json:"secrets"`
	// Keys verify the client's assertions. Assertions that are signed with a secret need no key.
	Keys []crypto.PublicKey `json:"-"`
	// KeyIDs are the ids of Keys, if the client has registered its keys with ids.
	KeyIDs []string `json:"-"`
	// Styles are the accepted authentication styles: "basic", "post" or "assertion". If it is
	// empty, all are accepted.
	Styles []string `json:"styles,omitempty"`
	// Scopes are the allowed scopes. If it is empty, any scope is allowed.
	Scopes []string `json:"scopes,omitempty"`
	// Audience, if set, is the audience that the client must request.
	Audience string `json:"audience,omitempty"`
}

// SetSecrets replaces the secrets that a client may use, and registers the client if it is unknown.
// To simulate a rotation, pass the old and the new secret first, and later only the new secret.
func (i *IdP) SetSecrets(client string, secrets ...string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if c := i.clients[client]; c != nil {
		c.Secrets = slices.Clone(secrets)
		return
	}
	i.clients[client] = &Client{ID: client, Secrets: slices.Clone(secrets)}
}

// SetKeys replaces the keys that verify the assertions of a registered client.
func (i *IdP) SetKeys(client string, keys ...crypto.PublicKey) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.clients[client].Keys = slices.Clone(keys)
}

// maxFormBytes limits the size of a token request. Real requests are far smaller.
const maxFormBytes = 64 << 10

// tokenRequest is a parsed token request that has not been validated yet.
type tokenRequest struct {
	method, contentType string
	form                url.Values
	formErr             error
	inURL               bool // the URL has parameters, which would end up in logs
	style               string
	id, secret          string
	assertion           string
	url                 string // the URL that the request was sent to
	malformedBasic      bool
}

func readTokenRequest(w http.ResponseWriter, r *http.Request) tokenRequest {
	r.Body = http.MaxBytesReader(w, r.Body, maxFormBytes)
	req := tokenRequest{
		method:      r.Method,
		contentType: r.Header.Get("Content-Type"),
		inURL:       r.URL.RawQuery != "",
		formErr:     r.ParseForm(),
		form:        r.PostForm,
		url:         requestURL(r),
	}
	req.parseCredentials(r.Header.Get("Authorization"))
	return req
}

func (r *tokenRequest) parseCredentials(header string) {
	posted := r.form.Get("client_secret") != ""
	r.assertion = r.form.Get("client_assertion")
	switch {
	case r.assertion != "" && header == "" && !posted:
		r.style = "assertion"
		r.id = r.form.Get("client_id")
	case header != "" && (posted || r.assertion != ""), posted && r.assertion != "":
		r.style = "both"
		r.id = r.form.Get("client_id")
	case header != "":
		r.style = "basic"
		r.id, r.secret, r.malformedBasic = parseBasic(header)
	case posted:
		r.style = "post"
		r.id, r.secret = r.form.Get("client_id"), r.form.Get("client_secret")
	default:
		r.style = "none"
		r.id = r.form.Get("client_id")
	}
}

// parseBasic parses client credentials according to RFC 6749, 2.3.1: both parts are form-urlencoded
// before they are joined. If a part contains a byte that should have been encoded, the header
// counts as malformed. Half of the real providers are equally strict.
func parseBasic(header string) (id, secret string, malformed bool) {
	scheme, encoded, _ := strings.Cut(header, " ")
	raw, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil || !strings.EqualFold(scheme, "Basic") {
		return "", "", true
	}
	user, pass, ok := strings.Cut(string(raw), ":")
	if !ok || !isFormEncoded(user) || !isFormEncoded(pass) {
		return user, "", true
	}
	id, err = url.QueryUnescape(user)
	if err != nil {
		return user, "", true
	}
	secret, err = url.QueryUnescape(pass)
	return id, secret, err != nil
}

func isFormEncoded(s string) bool {
	for _, c := range []byte(s) {
		letter := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
		if !letter && !strings.ContainsRune("-._~*+%", rune(c)) {
			return false
		}
	}
	return true
}

// cacheKey identifies the token that is requested. Requests with the same key could have shared one
// token.
func (r *tokenRequest) cacheKey() string {
	return strings.Join([]string{r.id, r.form.Get("scope"), r.form.Get("audience"), r.form.Get("resource")}, "|")
}

// refusalForRequest returns the refusal for an invalid request, or nil.
func (i *IdP) refusalForRequest(req tokenRequest) *Response {
	if reason := req.formErrorCode(); reason != "" {
		return &Response{Status: http.StatusBadRequest, Error: reason}
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	c := i.clients[req.id]
	if c == nil || !c.acceptsCredentials(req) {
		return &Response{Status: http.StatusUnauthorized, Error: "invalid_client"}
	}
	if req.style == "assertion" {
		if reason := i.assertionRefusalReason(c, req); reason != "" {
			return &Response{Status: http.StatusUnauthorized, Error: "invalid_client", Body: reason}
		}
	}
	if !c.allowsScope(req.form.Get("scope")) {
		return &Response{Status: http.StatusBadRequest, Error: "invalid_scope"}
	}
	if c.Audience != "" && c.Audience != req.form.Get("audience") {
		return &Response{Status: http.StatusForbidden, Error: "access_denied"}
	}
	return nil
}

// formErrorCode returns the OAuth error code for a request that is malformed regardless of its
// client, or "".
func (r *tokenRequest) formErrorCode() string {
	form, _, _ := strings.Cut(r.contentType, ";")
	switch {
	case r.method != http.MethodPost, r.formErr != nil, r.inURL, r.style == "both":
		return "invalid_request"
	case strings.TrimSpace(form) != "application/x-www-form-urlencoded":
		return "invalid_request"
	case r.form.Get("grant_type") != "client_credentials":
		return "unsupported_grant_type"
	}
	for name, values := range r.form {
		if len(values) > 1 && name != "resource" { // RFC 6749, 3.2; RFC 8707 allows several resources
			return "invalid_request"
		}
	}
	return ""
}

// acceptsCredentials reports whether a request uses an authentication style that the client allows, and
// carries one of the client's secrets. For an assertion, it checks only the style.
func (c *Client) acceptsCredentials(req tokenRequest) bool {
	if req.malformedBasic || req.style == "none" || len(c.Styles) > 0 && !slices.Contains(c.Styles, req.style) {
		return false
	}
	if req.style == "assertion" {
		return true // assertionRefusalReason checks the assertion itself
	}
	return slices.ContainsFunc(c.Secrets, func(s string) bool {
		return subtle.ConstantTimeCompare([]byte(s), []byte(req.secret)) == 1
	})
}

func (c *Client) allowsScope(scope string) bool {
	if len(c.Scopes) == 0 {
		return true
	}
	for s := range strings.FieldsSeq(scope) {
		if !slices.Contains(c.Scopes, s) {
			return false
		}
	}
	return true
}
