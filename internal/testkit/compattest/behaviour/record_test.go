package behaviour

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"mime"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// variablePart matches the values that differ between runs or between versions. Its groups capture
// the text that is kept.
var variablePart = regexp.MustCompile(`(?i)(boundary=|header (?:X-Request-Id|X-Amz-Date|Retry-After|Content-Length): |Signature=)[^;\n]*|(Credential=\w+/)\d+`)

// recordFact adds a line to the transcript, with placeholders for the values that differ between
// runs.
func (e *testEnv) recordFact(format string, args ...any) {
	text := variablePart.ReplaceAllString(fmt.Sprintf(format, args...), "$1$2*")
	// Replace longer values first, because one address can be a prefix of another, as with ports
	// 1234 and 12345.
	for _, placeholder := range slices.SortedFunc(maps.Keys(e.placeholders), func(a, b string) int { return len(e.placeholders[b]) - len(e.placeholders[a]) }) {
		text = strings.ReplaceAll(text, e.placeholders[placeholder], placeholder)
	}
	e.mu.Lock()
	for i, token := range e.tokens {
		text = strings.ReplaceAll(text, token, fmt.Sprintf("token-%d", i+1))
	}
	e.mu.Unlock()
	e.transcript.addFact(text)
}

// recordStepFact adds a line about the running step.
func (e *testEnv) recordStepFact(format string, args ...any) {
	e.recordFact("step %d: %s", e.step.Load(), fmt.Sprintf(format, args...))
}

// serveArchive records a request, and passes it to the archive unless its token is revoked.
func (e *testEnv) serveArchive(rw http.ResponseWriter, r *http.Request) {
	body, err := readBody(r)
	if err != nil {
		e.recordStepFact("archive received a broken request")
		return
	}
	e.recordStepFact("archive received %s %s", r.Method, r.URL.RequestURI())
	e.recordStepFact("archive header Host: %s", r.Host)
	if len(r.TransferEncoding) > 0 {
		e.recordStepFact("archive header Transfer-Encoding: %s", r.TransferEncoding[0])
	}
	for _, line := range describeMessage(r.Header, body) {
		e.recordStepFact("archive %s", line)
	}
	e.mu.Lock()
	e.archiveRequests++
	revoked := slices.Contains(e.tokens[:e.revoked], strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
	e.mu.Unlock()
	if revoked {
		rw.Header().Set("WWW-Authenticate", `Bearer error="invalid_token"`)
		rw.WriteHeader(http.StatusUnauthorized)
		return
	}
	e.archive.ServeHTTP(rw, r)
}

// serveProvider records a request to the provider, and the token that the provider grants.
func (e *testEnv) serveProvider(rw http.ResponseWriter, r *http.Request) {
	body, err := readBody(r)
	if err != nil {
		return
	}
	e.recordFact("provider received %s %s", r.Method, r.URL.RequestURI())
	for _, line := range describeMessage(r.Header, nil) {
		e.recordFact("provider %s", line)
	}
	form, _ := url.ParseQuery(string(body))
	for _, name := range slices.Sorted(maps.Keys(form)) {
		if header, claims, isJWT := decodeJWT(form.Get(name)); isJWT {
			e.recordAssertion(header, claims)
		} else {
			e.recordFact("provider form %s=%s", name, strings.Join(form[name], ","))
		}
	}
	response := httptest.NewRecorder()
	e.provider.ServeHTTP(response, r)
	var granted struct {
		Token string `json:"access_token"`
	}
	if json.Unmarshal(response.Body.Bytes(), &granted) == nil && granted.Token != "" {
		e.mu.Lock()
		e.tokens = append(e.tokens, granted.Token)
		e.mu.Unlock()
	}
	maps.Copy(rw.Header(), response.Header())
	rw.WriteHeader(response.Code)
	rw.Write(response.Body.Bytes())
}

func (e *testEnv) recordAssertion(header, claims map[string]any) {
	for _, name := range slices.Sorted(maps.Keys(header)) {
		e.recordFact("provider assertion header %s=%v", name, header[name])
	}
	for _, name := range slices.Sorted(maps.Keys(claims)) {
		if slices.Contains([]string{"jti", "iat", "nbf", "exp"}, name) {
			claims[name] = "*"
		}
		e.recordFact("provider assertion claim %s=%v", name, claims[name])
	}
}

func decodeJWT(text string) (header, claims map[string]any, ok bool) {
	decode := func(part string, into any) bool {
		raw, err := base64.RawURLEncoding.DecodeString(part)
		return err == nil && json.Unmarshal(raw, into) == nil
	}
	parts := strings.Split(text, ".")
	ok = len(parts) == 3 && decode(parts[0], &header) && decode(parts[1], &claims)
	return header, claims, ok
}

// readBody returns the body of a request, and leaves it readable for the next handler.
func readBody(r *http.Request) ([]byte, error) {
	body, err := io.ReadAll(r.Body)
	r.Body = io.NopCloser(bytes.NewReader(body))
	return body, err
}

// describeMessage returns a line for each header field, and for the body or each of its parts.
func describeMessage(header http.Header, body []byte) (lines []string) {
	for _, name := range slices.Sorted(maps.Keys(header)) {
		lines = append(lines, fmt.Sprintf("header %s: %s", name, strings.Join(header[name], ", ")))
	}
	if len(body) == 0 {
		return lines
	}
	_, params, _ := mime.ParseMediaType(header.Get("Content-Type"))
	if params["boundary"] == "" {
		return append(lines, "body "+textOrDigest(body))
	}
	parts := multipart.NewReader(bytes.NewReader(body), params["boundary"])
	for number := 1; ; number++ {
		part, err := parts.NextRawPart()
		if err != nil {
			return append(lines, fmt.Sprintf("body ends after %d parts: %v", number-1, err))
		}
		content, _ := io.ReadAll(part) // A read error needs no check: a truncated part shows as a different digest.
		lines = append(lines, fmt.Sprintf("part %d: %s, %s", number, part.Header.Get("Content-Type"), textOrDigest(content)))
	}
}

// textOrDigest returns content as a single line if it is text of at most 2 KiB. Otherwise it returns
// the size and the digest of the content.
func textOrDigest(content []byte) string {
	if len(content) <= 2048 && utf8.Valid(content) && !bytes.Contains(content, []byte{0}) {
		return strings.Join(strings.Fields(string(content)), " ")
	}
	return fmt.Sprintf("%d bytes, SHA-256 %.6x", len(content), sha256.Sum256(content))
}
