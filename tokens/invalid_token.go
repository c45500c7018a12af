package tokens

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// maxErrorJSON is the size of the longest JSON error that is examined. Some servers quote the whole
// token in it.
const maxErrorJSON = 16 << 10

// challengeParam matches a parameter of a challenge, with its quoted or unquoted value.
var challengeParam = regexp.MustCompile(`([^\s,="]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^\s,]*))`)

// reportsInvalidToken reports whether a response with status 400 or 500 has the error code
// invalid_token, in its challenge or in a short JSON body. RFC 6750 requires status 401 for that
// code, but some archives and gateways use these. The function may read the start of the body, in a
// goroutine of tasks. Afterwards resp.Body still reads from the beginning.
func reportsInvalidToken(resp *http.Response, tasks *taskgroup.Group) bool {
	if resp.StatusCode != http.StatusBadRequest && resp.StatusCode != http.StatusInternalServerError {
		return false
	}
	isInChallenge := slices.Contains(challengeErrors(resp.Header), "invalid_token")
	if resp.Body == nil || resp.Body == http.NoBody {
		return isInChallenge
	}
	if !isInChallenge && resp.ContentLength > maxErrorJSON {
		return false
	}
	// After a challenge the body is read too. The caller may still get it, and ending an upload for a
	// replay closes the connection.
	body := &peekedBody{ReadCloser: resp.Body, tasks: tasks, limit: maxErrorJSON}
	resp.Body = body
	timeout := time.After(peekTimeout)
	for body.peekMore(timeout) && (isInChallenge || mayBeJSONObject(body.buffered)) {
	}
	return isInChallenge || jsonHasInvalidToken(body.buffered)
}

// challengeErrors returns the error codes in the challenges of a response.
func challengeErrors(h http.Header) (codes []string) {
	for _, challenge := range h.Values("WWW-Authenticate") {
		for _, param := range challengeParam.FindAllStringSubmatch(challenge, -1) {
			if strings.EqualFold(param[1], "error") {
				codes = append(codes, param[2]+param[3])
			}
		}
	}
	return codes
}

// mayBeJSONObject reports whether the start of a body can be that of a JSON object, possibly
// compressed.
func mayBeJSONObject(start []byte) bool {
	const gzipMagic = 0x1f
	start = bytes.TrimLeft(start, leadingSpace)
	return len(start) == 0 || start[0] == '{' || start[0] == gzipMagic
}

func jsonHasInvalidToken(body []byte) bool {
	if unzipped, err := gzip.NewReader(bytes.NewReader(body)); err == nil {
		body, _ = io.ReadAll(io.LimitReader(unzipped, maxErrorJSON)) // An incomplete body is invalid JSON.
	}
	var fields struct {
		Error string `json:"error"`
	}
	return json.Unmarshal(bytes.TrimLeft(body, leadingSpace), &fields) == nil && fields.Error == "invalid_token"
}
