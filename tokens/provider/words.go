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
)

// Bounds of what is kept of a provider's words, in characters.
const (
	maxLogged      = 300     // in a log or an error text
	maxDescription = 1 << 10 // description, challenge
	maxKeptBody    = 2 << 10
	maxCode        = 64 // codes and ids
	maxCodes       = 8
)

// Words are what a provider wrote about a refusal: one line each, without control
// characters and without anything that was sent to it. They tell an expired secret
// from a wrong one. They stay on the node that was told; other nodes learn the code
// and the pause.
type Words struct {
	Code          string   `json:"error,omitempty"`             // as it was written, also where it is none of OAuth's
	Description   string   `json:"error_description,omitempty"` // or what stands in its place
	Codes         []string `json:"error_codes,omitempty"`       // Entra ID's, without "AADSTS"
	TraceID       string   `json:"trace_id,omitempty"`
	CorrelationID string   `json:"correlation_id,omitempty"`
	Challenge     string   `json:"challenge,omitempty"` // WWW-Authenticate
	Body          string   `json:"body,omitempty"`      // of text or JSON, the first 2 KiB; for whoever made the request, and never for a log
}

// WordsOf returns what an answer says beside its status, whoever wrote it, without
// what by knows to have been sent. Body may be the beginning of the answer's.
func WordsOf(h http.Header, body []byte, scrubber *Scrubber) Words {
	parsed := parseErrorResponse(h, body)
	return parsed.scrubbed(scrubber)
}

// IsZero reports whether nothing was said.
func (w Words) IsZero() bool {
	return w.Code+w.Description+w.TraceID+w.CorrelationID+w.Challenge+w.Body == "" && len(w.Codes) == 0
}

// String returns what a log may hold of the words: at most 300 characters, without
// the body, and without a code of OAuth's, which stands before them.
func (w Words) String() string { return w.formatLine(knownOAuthCode(w.Code) == "") }

// WithCode is String where no code stands before it.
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

// formatIDs are what a provider's support asks for, less what the description says.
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

// errorResponse is what an answer says, as it was written: it may repeat what was sent.
type errorResponse struct {
	code, description  string
	hasOAuthDetails    bool // the code came with other fields of an OAuth server's
	codes              []string
	trace, correlation string

	challenge                           string // the whole, and what it says
	challengeCode, challengeDescription string

	body       string // where it may be shown
	html, json bool
}

// wireError holds the fields of a refusal that are read. All are raw: a field of a
// surprising type must not hide the others. Beside OAuth's they are Entra ID's,
// Okta's, and those of gateways and of RFC 9457.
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

// parseErrorResponse reads what an answer says beside its status.
func parseErrorResponse(h http.Header, body []byte) errorResponse {
	var s errorResponse
	s.challenge = strings.Join(h.Values("WWW-Authenticate"), ", ")
	s.challengeCode, s.challengeDescription = parseChallenge(s.challenge)
	body = bytes.TrimPrefix(body, []byte("\xef\xbb\xbf"))
	switch {
	case isObject(body) && s.readJSON(body):
	case errorXML.Match(body):
		parsed := errorXML.FindStringSubmatch(string(body))
		s.code, s.description = parsed[1], html.UnescapeString(parsed[2])
	case bytes.HasPrefix(bytes.TrimSpace(body), []byte("error=")):
		s.readForm(body)
	}
	for _, name := range []string{"x-ms-request-id", "X-Okta-Request-Id", "X-Auth0-RequestId", "X-Amzn-Requestid", "X-Request-Id"} {
		s.trace = cmp.Or(s.trace, h.Get(name))
	}
	s.correlation = cmp.Or(s.correlation, h.Get("X-Correlation-Id"))
	s.html = isHTML(h, body)
	if s.json || isText(h) && !s.html {
		s.body = withoutTokens(body)
	}
	return s
}

// errorXML is a refusal by AWS STS, or by what speaks as it does.
var errorXML = regexp.MustCompile(`^\s*<(?s:.*)<Code>([^<]*)</Code>\s*<Message>([^<]*)</Message>`)

func (s *errorResponse) readJSON(body []byte) bool {
	var w wireError
	if json.Unmarshal(body, &w) != nil {
		return false
	}
	s.json = true
	code, isText := jsonString(w.Error)
	var nested struct {
		Message, Status, Code json.RawMessage
	}
	if !isText && json.Unmarshal(w.Error, &nested) == nil { // Google's APIs, and AWS STS
		code = cmp.Or(jsonStringOrEmpty(nested.Status), jsonStringOrEmpty(nested.Code))
	}
	s.code = cmp.Or(code, jsonStringOrEmpty(w.OktaCode))
	s.description = cmp.Or(jsonStringOrEmpty(w.ErrorDescription), jsonStringOrEmpty(w.OktaSummary),
		jsonStringOrEmpty(nested.Message), jsonStringOrEmpty(w.Message), jsonStringOrEmpty(w.Detail), jsonStringOrEmpty(w.Title))
	s.codes = parseStringList(w.ErrorCodes, maxCodes, isDigits)
	s.trace = cmp.Or(jsonStringOrEmpty(w.TraceID), jsonStringOrEmpty(w.OktaID))
	s.correlation = jsonStringOrEmpty(w.CorrelationID)
	s.hasOAuthDetails = jsonStringOrEmpty(w.ErrorDescription)+jsonStringOrEmpty(w.ErrorURI)+jsonStringOrEmpty(w.OktaSummary) != "" || len(s.codes) > 0
	return true
}

func (s *errorResponse) readForm(body []byte) {
	if len(body) > scrubWindow {
		return
	}
	if form, err := url.ParseQuery(strings.TrimSpace(string(body))); err == nil {
		s.code, s.description = form.Get("error"), form.Get("error_description")
		s.hasOAuthDetails = s.description != ""
	}
}

// parseStringList reads an array of words or numbers, and leaves out what is no such word.
func parseStringList(raw json.RawMessage, limit int, isValid func(string) bool) (values []string) {
	var all []json.RawMessage
	_ = json.Unmarshal(raw, &all) // what is no array holds none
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

func isDigits(s string) bool { return s != "" && len(s) <= 12 && strings.Trim(s, "0123456789") == "" }

// isHTML believes the body more than its type: a box that answers in the
// provider's name does not ask what was wanted.
func isHTML(h http.Header, body []byte) bool {
	kind, _, _ := mime.ParseMediaType(h.Get("Content-Type"))
	return strings.Contains(kind, "html") && !isObject(body) || bytes.HasPrefix(bytes.TrimSpace(body), []byte("<")) && !errorXML.Match(body)
}

func isText(h http.Header) bool {
	kind, _, _ := mime.ParseMediaType(h.Get("Content-Type"))
	return strings.HasPrefix(kind, "text/") || strings.HasSuffix(kind, "json") || kind == "application/x-www-form-urlencoded"
}

// withoutTokens returns a body that can be shown once it is scrubbed: one that
// grants something is not.
func withoutTokens(body []byte) string {
	if !utf8.Valid(body) {
		body = bytes.ToValidUTF8(body, []byte("?"))
	}
	body = body[:min(len(body), scrubWindow+1)]
	for _, field := range []string{"access_token", "accessToken", "id_token", "refresh_token"} {
		if bytes.Contains(body, []byte(field)) {
			return ""
		}
	}
	return string(body)
}

// challengeParam is one of a challenge's: its name, and its value in quotes or without.
var challengeParam = regexp.MustCompile(`([^\s,="]+)=(?:"((?:[^"\\]|\\.)*)|([^,]*))`)

// parseChallenge finds error and error_description among the parameters of a challenge
// (RFC 6750, 3).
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

// oauthCode is the error code of OAuth's, or of the provider's own, that the answer
// says; "" where it says none.
func (s *errorResponse) oauthCode() string {
	return cmp.Or(knownOAuthCode(s.code), knownOAuthCode(s.challengeCode))
}

// isFromOAuthServer reports whether only an OAuth server writes what was said. A code that is
// not known has to look like one and to be explained: gateways write an "error" as
// well.
func (s *errorResponse) isFromOAuthServer() bool {
	if known := s.oauthCode(); known != "" && known != "unauthorized" {
		return true
	}
	return s.hasOAuthDetails && isIdentifier(s.code)
}

// hasNoReason reports whether no reason was given.
func (s *errorResponse) hasNoReason() bool {
	parsed := lowerAlphanumeric(s.code + s.description + s.challengeDescription + s.body)
	return !s.html && (parsed == "" || parsed == "forbidden" || parsed == "403forbidden")
}

func isIdentifier(s string) bool {
	return s != "" && len(s) <= maxCode && !strings.ContainsFunc(s, func(r rune) bool {
		return r > unicode.MaxASCII || r != '_' && r != '-' && r != '.' && !unicode.IsLetter(r) && !unicode.IsDigit(r)
	})
}

// scrubbed are what may be shown of what was said.
func (s *errorResponse) scrubbed(scrubber *Scrubber) Words {
	w := Words{
		Code:          scrubber.Clean(cmp.Or(s.code, s.challengeCode), maxCode),
		Description:   scrubber.Clean(cmp.Or(s.description, s.challengeDescription), maxDescription),
		TraceID:       scrubber.Clean(s.trace, maxCode),
		CorrelationID: scrubber.Clean(s.correlation, maxCode),
		Challenge:     scrubber.Clean(s.challenge, maxDescription),
		Body:          scrubber.Clean(s.body, maxKeptBody),
	}
	for _, code := range s.codes {
		w.Codes = append(w.Codes, scrubber.Clean(code, maxCode))
	}
	return w
}

var entraCode = regexp.MustCompile("AADSTS([0-9]+)")

// entraCodes are Entra ID's codes, from their own field and from the description.
func (s *errorResponse) entraCodes() []string {
	codes := slices.Clone(s.codes)
	for _, found := range entraCode.FindAllStringSubmatch(s.description[:min(len(s.description), scrubWindow)], -1) {
		if digits := found[1]; isDigits(digits) && !slices.Contains(codes, digits) {
			codes = append(codes, digits)
		}
	}
	return codes
}

func isObject(body []byte) bool {
	return bytes.HasPrefix(bytes.TrimLeft(body, " \t\r\n"), []byte("{"))
}

// jsonString decodes a JSON string; null and absent are the empty string.
func jsonString(raw json.RawMessage) (string, bool) {
	if len(raw) == 0 {
		return "", true
	}
	var s string
	err := json.Unmarshal(raw, &s)
	return s, err == nil
}

// knownOAuthCode returns an error code if the table of clues knows it, else "".
func knownOAuthCode(code string) string {
	if slices.ContainsFunc(hintRules, func(c hintRule) bool { return slices.Contains(strings.Fields(c.code), code) }) {
		return code
	}
	return ""
}

var nonAlphanumeric = regexp.MustCompile("[^a-z0-9]+")

// lowerAlphanumeric returns the letters and digits of s in lower case.
func lowerAlphanumeric(s string) string {
	return nonAlphanumeric.ReplaceAllString(strings.ToLower(s), "")
}
