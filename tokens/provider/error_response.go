package provider

import (
	"bytes"
	"cmp"
	"encoding/json"
	"html"
	"mime"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"orthanc-oauth/internal/netx/netutil"
)

// Limits, in characters, on how much of a provider's error response is kept.
const (
	maxLogged      = 300     // in a log or an error text
	maxDescription = 1 << 10 // description, challenge
	maxKeptBody    = 2 << 10
	maxCode        = 64 // codes and ids
	maxCodes       = 8
)

// Words holds the content of a provider's error response, which can for example distinguish an
// expired secret from a wrong one. Each field is one line, without control characters or secrets of
// the request. Words stay on the node that received them; other nodes get only the error code and
// the backoff.
type Words struct {
	Code          string   `json:"error,omitempty"`             // as sent, even if it is not an OAuth error code
	Description   string   `json:"error_description,omitempty"` // or the provider's equivalent field
	Codes         []string `json:"error_codes,omitempty"`       // Entra ID's codes, without "AADSTS"
	TraceID       string   `json:"trace_id,omitempty"`
	CorrelationID string   `json:"correlation_id,omitempty"`
	Challenge     string   `json:"challenge,omitempty"` // WWW-Authenticate
	Body          string   `json:"body,omitempty"`      // the first 2 KiB of a text or JSON body; for the requester, never for a log
}

// WordsOf extracts the error details from the header and body of any server's response, and cleans
// them with scrubber. The body may be incomplete. WordsOf exists for the application's own
// packages, which use it for the responses of archives.
func WordsOf(h http.Header, body []byte, scrubber *Scrubber) Words {
	parsed := parseErrorResponse(h, body)
	return parsed.scrubbed(scrubber)
}

// IsZero reports whether all fields are empty.
func (w Words) IsZero() bool {
	return w.Code+w.Description+w.TraceID+w.CorrelationID+w.Challenge+w.Body == "" && len(w.Codes) == 0
}

// String returns a summary of at most 300 characters that is suitable for a log. It omits the body,
// and also a standard OAuth error code, which Error prints itself.
func (w Words) String() string { return w.formatLine(knownOAuthCode(w.Code) == "") }

// WithCode is like String, but always includes the error code.
func (w Words) WithCode() string { return w.formatLine(true) }

func (w Words) formatLine(withCode bool) string {
	var b strings.Builder
	if w.Code != "" && withCode {
		b.WriteString(w.Code + ": ")
	}
	b.WriteString(cmp.Or(w.Description, w.Challenge))
	ids := w.formatIDs(b.String())
	text := truncateText(strings.TrimSuffix(b.String(), ": "), maxLogged-utf8.RuneCountInString(ids), false)
	return strings.TrimPrefix(text+ids, " ")
}

// formatIDs formats the IDs that a provider's support asks for, omitting those that the description
// already contains.
func (w Words) formatIDs(description string) string {
	var ids []string
	add := func(name, id string) {
		if id != "" && !strings.Contains(description, id) {
			ids = append(ids, name+" "+id)
		}
	}
	add("codes", strings.Join(w.Codes, ","))
	add("trace", w.TraceID)
	add("correlation", w.CorrelationID)
	if len(ids) == 0 {
		return ""
	}
	return " (" + strings.Join(ids, ", ") + ")"
}

// errorResponse is a parsed error response that has not been scrubbed, so it may contain secrets.
type errorResponse struct {
	code, description  string
	hasOAuthDetails    bool // the code came with other fields that OAuth servers send
	codes              []string
	trace, correlation string

	challenge                           string // the whole WWW-Authenticate header; its parameters follow
	challengeCode, challengeDescription string
	proxyAuth                           netutil.ProxyAuth

	body       string // empty if the body must not be shown
	html, json bool
}

// wireError holds the fields that are read from an error response: those of OAuth, Entra ID, Okta,
// common gateways and RFC 9457. All are raw, so that a field of an unexpected type does not prevent
// reading the others.
type wireError struct {
	Error            json.RawMessage `json:"error"`
	ErrorDescription json.RawMessage `json:"error_description"`
	ErrorURI         json.RawMessage `json:"error_uri"`
	ErrorCodes       json.RawMessage `json:"error_codes"`
	TraceID          json.RawMessage `json:"trace_id"`
	CorrelationID    json.RawMessage `json:"correlation_id"`
	OktaCode         json.RawMessage `json:"errorCode"`
	OktaSummary      json.RawMessage `json:"errorSummary"`
	OktaID           json.RawMessage `json:"errorId"`
	Message          json.RawMessage `json:"message"`
	Detail           json.RawMessage `json:"detail"`
	Title            json.RawMessage `json:"title"`
}

// parseErrorResponse extracts the error details from a response's header and body.
func parseErrorResponse(h http.Header, body []byte) errorResponse {
	parsed := errorResponse{proxyAuth: netutil.ParseProxyAuth(h)}
	parsed.challenge = strings.Join(h.Values("WWW-Authenticate"), ", ")
	parsed.challengeCode, parsed.challengeDescription = parseChallenge(parsed.challenge)
	body = bytes.TrimPrefix(body, []byte("\xef\xbb\xbf"))
	switch {
	case looksLikeJSONObject(body) && parsed.readJSON(body):
	case errorXML.Match(body):
		match := errorXML.FindStringSubmatch(string(body))
		parsed.code, parsed.description = match[1], html.UnescapeString(match[2])
	case bytes.HasPrefix(bytes.TrimSpace(body), []byte("error=")):
		parsed.readForm(body)
	}
	for _, name := range []string{"x-ms-request-id", "X-Okta-Request-Id", "X-Auth0-RequestId", "X-Amzn-Requestid", "X-Request-Id"} {
		parsed.trace = cmp.Or(parsed.trace, h.Get(name))
	}
	parsed.correlation = cmp.Or(parsed.correlation, h.Get("X-Correlation-Id"))
	parsed.html = isHTML(h, body)
	if parsed.json || hasTextContentType(h) && !parsed.html {
		parsed.body = bodyUnlessItHasTokens(body)
	}
	return parsed
}

// errorXML matches an error of AWS STS or a compatible service.
var errorXML = regexp.MustCompile(`^\s*<(?s:.*)<Code>([^<]*)</Code>\s*<Message>([^<]*)</Message>`)

func (r *errorResponse) readJSON(body []byte) bool {
	var w wireError
	if json.Unmarshal(body, &w) != nil {
		return false
	}
	r.json = true
	code, isText := jsonString(w.Error)
	var nested struct {
		Message, Status, Code json.RawMessage
	}
	if !isText && json.Unmarshal(w.Error, &nested) == nil { // Google's APIs, and AWS STS
		code = cmp.Or(jsonStringOrEmpty(nested.Status), jsonStringOrEmpty(nested.Code))
	}
	r.code = cmp.Or(code, jsonStringOrEmpty(w.OktaCode))
	r.description = cmp.Or(jsonStringOrEmpty(w.ErrorDescription), jsonStringOrEmpty(w.OktaSummary),
		jsonStringOrEmpty(nested.Message), jsonStringOrEmpty(w.Message), jsonStringOrEmpty(w.Detail), jsonStringOrEmpty(w.Title))
	r.codes = parseStringList(w.ErrorCodes, maxCodes, isDigits)
	r.trace = cmp.Or(jsonStringOrEmpty(w.TraceID), jsonStringOrEmpty(w.OktaID))
	r.correlation = jsonStringOrEmpty(w.CorrelationID)
	r.hasOAuthDetails = jsonStringOrEmpty(w.ErrorDescription)+jsonStringOrEmpty(w.ErrorURI)+jsonStringOrEmpty(w.OktaSummary) != "" || len(r.codes) > 0
	return true
}

func (r *errorResponse) readForm(body []byte) {
	if len(body) > scrubWindow {
		return
	}
	if form, err := url.ParseQuery(strings.TrimSpace(string(body))); err == nil {
		r.code, r.description = form.Get("error"), form.Get("error_description")
		r.hasOAuthDetails = r.description != ""
	}
}

// parseStringList reads the first limit elements of a JSON array of strings or numbers, and returns
// the valid ones.
func parseStringList(raw json.RawMessage, limit int, isValid func(string) bool) (values []string) {
	var all []json.RawMessage
	_ = json.Unmarshal(raw, &all) // anything but an array yields no elements
	for _, element := range all[:min(len(all), limit)] {
		if value := strings.Trim(string(element), `"`); isValid(value) {
			values = append(values, value)
		}
	}
	return values
}

func jsonStringOrEmpty(raw json.RawMessage) string {
	s, _ := jsonString(raw)
	return s
}

func isDigits(s string) bool {
	return s != "" && len(s) <= 12 && strings.Trim(s, "0123456789") == ""
}

// isHTML reports whether a response is an HTML page. It trusts the body more than the Content-Type,
// because a proxy or a gateway may label its own responses wrongly.
func isHTML(h http.Header, body []byte) bool {
	kind, _, _ := mime.ParseMediaType(h.Get("Content-Type"))
	return strings.Contains(kind, "html") && !looksLikeJSONObject(body) || bytes.HasPrefix(bytes.TrimSpace(body), []byte("<")) && !errorXML.Match(body)
}

func hasTextContentType(h http.Header) bool {
	kind, _, _ := mime.ParseMediaType(h.Get("Content-Type"))
	return strings.HasPrefix(kind, "text/") || strings.HasSuffix(kind, "json") || kind == "application/x-www-form-urlencoded"
}

// bodyUnlessItHasTokens returns the body as text to be scrubbed, or "" if it may contain a token.
func bodyUnlessItHasTokens(body []byte) string {
	body = bytes.ToValidUTF8(body, []byte("?"))
	body = body[:min(len(body), scrubWindow+1)]
	for _, field := range []string{"access_token", "accessToken", "id_token", "refresh_token"} {
		if bytes.Contains(body, []byte(field)) {
			return ""
		}
	}
	return string(body)
}

// challengeParam matches a parameter of a challenge: its name and its quoted or unquoted value.
var challengeParam = regexp.MustCompile(`([^\s,="]+)=(?:"((?:[^"\\]|\\.)*)|([^,]*))`)

// parseChallenge extracts error and error_description from a WWW-Authenticate challenge (RFC 6750,
// 3).
func parseChallenge(challenge string) (code, description string) {
	for _, p := range challengeParam.FindAllStringSubmatch(challenge[:min(len(challenge), scrubWindow)], -1) {
		value := cmp.Or(quotedPair.ReplaceAllString(p[2], "$1"), strings.TrimSpace(p[3]))
		switch strings.ToLower(p[1]) {
		case "error":
			code = cmp.Or(code, value)
		case "error_description":
			description = cmp.Or(description, value)
		}
	}
	return code, description
}

var quotedPair = regexp.MustCompile(`\\(.)`)

// oauthCode returns the response's error code if the hint rules know it, and "" otherwise.
func (r *errorResponse) oauthCode() string {
	return cmp.Or(knownOAuthCode(r.code), knownOAuthCode(r.challengeCode))
}

// isFromOAuthServer reports whether only an OAuth server would send this response. An unknown error
// code must look like an identifier and come with details, because gateways send an "error" field
// too.
func (r *errorResponse) isFromOAuthServer() bool {
	if known := r.oauthCode(); known != "" && known != "unauthorized" {
		return true
	}
	return r.hasOAuthDetails && isIdentifier(r.code)
}

// mayBeFromGateway reports whether the response lacks an error code of an OAuth server or a cloud
// API. A gateway's "error" field holds a sentence or repeats the status.
func (r *errorResponse) mayBeFromGateway() bool {
	repeatsStatus := strings.EqualFold(r.code, "forbidden") || strings.EqualFold(r.code, "unauthorized")
	return !r.isFromOAuthServer() && (repeatsStatus || !isIdentifier(r.code))
}

// hasNoReason reports whether the response gives no reason beyond its status.
func (r *errorResponse) hasNoReason() bool {
	parsed := lowerAlphanumeric(r.code + r.description + r.challengeDescription + r.body)
	return !r.html && (parsed == "" || parsed == "forbidden" || parsed == "403forbidden")
}

func isIdentifier(s string) bool {
	return s != "" && len(s) <= maxCode && !strings.ContainsFunc(s, func(r rune) bool {
		return r > unicode.MaxASCII || r != '_' && r != '-' && r != '.' && !unicode.IsLetter(r) && !unicode.IsDigit(r)
	})
}

// scrubbed returns the parts of the response that may be shown.
func (r *errorResponse) scrubbed(scrubber *Scrubber) Words {
	w := Words{
		Code:          scrubber.Clean(cmp.Or(r.code, r.challengeCode), maxCode),
		Description:   scrubber.Clean(cmp.Or(r.description, r.challengeDescription), maxDescription),
		TraceID:       scrubber.Clean(r.trace, maxCode),
		CorrelationID: scrubber.Clean(r.correlation, maxCode),
		Challenge:     scrubber.Clean(r.challenge, maxDescription),
		Body:          scrubber.Clean(r.body, maxKeptBody),
	}
	for _, code := range r.codes {
		w.Codes = append(w.Codes, scrubber.Clean(code, maxCode))
	}
	return w
}

var entraCode = regexp.MustCompile("AADSTS([0-9]+)")

// entraCodes returns Entra ID's error codes, from their own field and from the description.
func (r *errorResponse) entraCodes() []string {
	codes := slices.Clone(r.codes)
	for _, found := range entraCode.FindAllStringSubmatch(r.description[:min(len(r.description), scrubWindow)], -1) {
		if digits := found[1]; isDigits(digits) && !slices.Contains(codes, digits) {
			codes = append(codes, digits)
		}
	}
	return codes
}

func looksLikeJSONObject(body []byte) bool {
	return bytes.HasPrefix(bytes.TrimLeft(body, " \t\r\n"), []byte("{"))
}

// jsonString decodes a JSON string. A null or absent value yields "".
func jsonString(raw json.RawMessage) (string, bool) {
	if len(raw) == 0 {
		return "", true
	}
	var s string
	err := json.Unmarshal(raw, &s)
	return s, err == nil
}

// knownOAuthCode returns code if it occurs in hintRules, and "" otherwise.
func knownOAuthCode(code string) string {
	if slices.ContainsFunc(hintRules, func(c hintRule) bool { return slices.Contains(strings.Fields(c.code), code) }) {
		return code
	}
	return ""
}

var nonAlphanumeric = regexp.MustCompile("[^a-z0-9]+")

// lowerAlphanumeric returns the ASCII letters and digits of s in lower case.
func lowerAlphanumeric(s string) string {
	return nonAlphanumeric.ReplaceAllString(strings.ToLower(s), "")
}
