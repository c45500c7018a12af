package proxy

import (
	"bytes"
	"encoding/base64"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/secret"
)

const (
	// minSecretLength is the length from which a value is removed from text that is stored or
	// logged. Shorter values would match by chance in any text.
	minSecretLength = 4
	// minKeyLength is the length from which a configured header value is also replaced in a
	// forwarded response. Replacing a short value such as "true" would corrupt the response.
	minKeyLength = 16
)

// sentCredentials holds the secrets that were sent with a request, in any of its attempts. An
// archive, or a proxy in front of it, may repeat them in an error response.
type sentCredentials struct {
	upstream *Upstream
	tokens   []string
}

// addToken records a token. An AWS session consists of several lines, which are sent separately.
func (c *sentCredentials) addToken(token string) {
	for line := range strings.SplitSeq(token, "\n") {
		c.tokens = append(c.tokens, line)
	}
}

// secrets returns the values that a provider.Scrubber must remove from the archive's text.
func (c *sentCredentials) secrets() []string {
	all := slices.Clone(c.tokens)
	for _, value := range c.upstream.Headers {
		if len(value) >= minSecretLength {
			all = append(all, value)
		}
	}
	if password, isSet := c.upstream.ProxyUser.Password(); isSet {
		all = append(all, password)
	}
	return all
}

// replacer returns a replacer for the exact credentials, also as JSON and URLs escape them. Unlike
// a provider.Scrubber it changes nothing else, so the caller can still parse the response.
func (c *sentCredentials) replacer() *strings.Replacer {
	exact := slices.Clone(c.tokens)
	for _, value := range c.upstream.Headers {
		if len(value) >= minKeyLength {
			exact = append(exact, value)
		}
	}
	if password, isSet := c.upstream.ProxyUser.Password(); isSet {
		exact = append(exact, base64.StdEncoding.EncodeToString([]byte(c.upstream.ProxyUser.Username()+":"+password)))
	}
	var pairs []string
	for _, value := range exact {
		if len(value) < minSecretLength {
			continue
		}
		for _, form := range []string{value, strings.ReplaceAll(value, "/", `\/`), url.QueryEscape(value)} {
			pairs = append(pairs, form, secret.Redacted)
		}
	}
	return strings.NewReplacer(pairs...)
}

// redactErrorResponse replaces the credentials in the header of an error response that will be
// forwarded, and in the first maxErrorBodyBytes of its body. The caller is not meant to have them,
// and Orthanc writes such a body to its log. A response without credentials stays as it is.
func (c *sentCredentials) redactErrorResponse(resp *http.Response) {
	replacer := c.replacer()
	head, err := io.ReadAll(io.LimitReader(resp.Body, maxErrorBodyBytes))
	rest := io.Reader(resp.Body)
	if err != nil {
		rest = failingReader{err}
	}
	redactHeader(resp.Header, replacer)
	redactHeader(resp.Trailer, replacer)

	text := head
	if coding := resp.Header.Get("Content-Encoding"); coding != "" && coding != "identity" {
		text = dicomweb.DecompressShort(head, maxErrorBodyBytes)
	}
	if redacted := replacer.Replace(string(text)); redacted != string(text) {
		resp.Header.Del("Content-Encoding")
		if resp.ContentLength >= 0 {
			resp.ContentLength += int64(len(redacted) - len(head))
			resp.Header.Set("Content-Length", strconv.FormatInt(resp.ContentLength, 10))
		}
		head = []byte(redacted)
	}
	resp.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(head), rest), resp.Body}
}

func redactHeader(header http.Header, replacer *strings.Replacer) {
	for name, values := range header {
		if name == "Content-Type" { // It may equal a configured Accept header, which is no secret.
			continue
		}
		for i, value := range values {
			values[i] = replacer.Replace(value)
		}
	}
}

// failingReader returns an error that was met while reading ahead.
type failingReader struct{ err error }

// Read implements io.Reader.
func (r failingReader) Read([]byte) (int, error) { return 0, r.err }
