package tokens

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"net/http"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/taskgroup"
)

// responseClass is what an answer says about the token.
type responseClass int

const (
	classUnknown  responseClass = iota // a failure or a throttle may have come before it was looked at
	classAccepted                      // a server that finds no such study has looked past it
	classUnauthorized
	classLogin     // a page for people, or the way to one: a guard that takes nobody for logged in
	classAmbiguous // mostly about the request: a 403, a redirect that somebody follows
)

// classifyResponse returns what an answer says about the token it was asked for with. A detour is a
// page for people, or a redirect that nobody follows.
func classifyResponse(req *http.Request, resp *http.Response, isLogin bool) responseClass {
	switch status := resp.StatusCode; {
	case status == http.StatusUnauthorized:
		return classUnauthorized
	case isLogin:
		return classLogin
	case status == http.StatusForbidden, redirectsToOtherOrigin(req, resp):
		return classAmbiguous
	case status == http.StatusProxyAuthRequired, status == http.StatusTooManyRequests, status >= http.StatusInternalServerError:
		return classUnknown
	}
	return classAccepted
}

// redirectsToOtherOrigin reports whether an answer sends its reader to another host.
func redirectsToOtherOrigin(req *http.Request, resp *http.Response) bool {
	switch resp.StatusCode {
	case http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther, http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		target, err := resp.Location()
		from := req.URL
		if resp.Request != nil {
			from = resp.Request.URL
		}
		return err == nil && !netutil.SameOrigin(from, target)
	}
	return false
}

// isUnexpectedHTML reports whether an answer is a page for people although the request asked
// for something else, or for whatever there is of what is never a page. It may read the
// beginning of the answer's body, as a task of tasks.
func isUnexpectedHTML(req *http.Request, resp *http.Response, tasks *taskgroup.Group) bool {
	if resp.StatusCode >= 300 && resp.StatusCode != http.StatusForbidden {
		return false
	}
	media, _, _ := strings.Cut(resp.Header.Get("Content-Type"), ";")
	switch strings.ToLower(strings.TrimSpace(media)) {
	case "text/html", "application/xhtml+xml":
	default:
		return false
	}
	accept := strings.ToLower(strings.Join(req.Header.Values("Accept"), ","))
	switch {
	case strings.Contains(accept, "html"), strings.Contains(accept, "text/*"):
		return false
	case accept == "", strings.Contains(accept, "*/*"):
		return isDICOMwebDataPath(req.URL.Path) && bodyIsHTML(resp, tasks)
	}
	return bodyIsHTML(resp, tasks)
}

// isDICOMwebDataPath reports whether a path names what DICOMweb answers with DICOM or JSON
// (PS3.18, 10): a service, or what it holds. A rendering of it may be a page.
func isDICOMwebDataPath(path string) bool {
	segments := strings.Split(strings.TrimRight(path, "/"), "/")
	for _, s := range segments[max(0, len(segments)-2):] {
		switch s {
		case "rendered", "thumbnail":
			return false
		case "studies", "series", "instances", "frames", "metadata", "bulkdata", "workitems":
			return true
		}
	}
	return false
}

const (
	// maxPeek is how much of a body is looked at: more than comes before the first
	// element of any DICOM in XML.
	maxPeek = 1 << 10
	// peekTimeout is how long that may take. A login page comes at once, and an archive
	// that is still at work may need minutes.
	peekTimeout = 2 * time.Second
)

// bodyIsHTML reports whether the body of an answer begins as a page does. Its type does
// not tell: several web frameworks call every text HTML, and an empty one, too. The body
// can still be read from its beginning.
func bodyIsHTML(resp *http.Response, tasks *taskgroup.Group) (isHTML bool) {
	if resp.Body == nil || resp.Body == http.NoBody {
		return false
	}
	body := &peekedBody{ReadCloser: resp.Body, tasks: tasks}
	resp.Body = body
	timeout := time.NewTimer(peekTimeout)
	defer timeout.Stop()
	for certain := false; !certain && body.peekMore(timeout.C); {
		isHTML, certain = sniffHTML(body.buffered)
	}
	return isHTML
}

// firstElementName finds the name of the first element, or of the document type before it.
var firstElementName = regexp.MustCompile(`(?is)^(?:\s|<\?.*?\?>|<!--.*?-->)*<(?:!doctype\s+)?(?:[\w.-]+:)?([\w.-]+)[\s/>]`)

// sniffHTML reports whether a text begins as a page does, and whether more of the text
// cannot change that.
func sniffHTML(text []byte) (isHTML, certain bool) {
	unzipped, err := gzip.NewReader(bytes.NewReader(text)) // some servers pack unasked
	if err == nil {
		text, _ = io.ReadAll(io.LimitReader(unzipped, maxPeek)) // what there is of it so far
	}
	text = bytes.TrimLeft(text, "\uFEFF \t\r\n")
	if !bytes.HasPrefix(text, []byte("<")) {
		return false, utf8.FullRune(text) && (err == nil || errors.Is(err, gzip.ErrHeader)) // else too short to tell
	}
	name := firstElementName.FindSubmatch(text)
	return name == nil || !bytes.EqualFold(name[1], []byte("NativeDicomModel")), name != nil // PS3.19, A.1
}

// peekedBody is a body whose beginning was looked at.
type peekedBody struct {
	io.ReadCloser
	tasks    *taskgroup.Group
	buffered []byte          // and not yet passed on
	err      error           // that came after it
	pending  chan readResult // of a read that is under way; nil for none
}

type readResult struct {
	data []byte
	err  error
}

// peekMore reads on, and reports whether there is more to look at. It leaves a read that takes
// too long to whoever reads the body next.
func (p *peekedBody) peekMore(timeout <-chan time.Time) bool {
	if p.err != nil || len(p.buffered) >= maxPeek {
		return false
	}
	if p.pending == nil {
		pending := make(chan readResult, 1)
		if !p.tasks.Go("beginning of an answer", func(context.Context) { p.readChunk(pending) }) {
			return false
		}
		p.pending = pending
	}
	select {
	case next := <-p.pending:
		p.buffered, p.err, p.pending = append(p.buffered, next.data...), next.err, nil
		return len(next.data) > 0 || next.err == nil
	case <-timeout:
		return false
	}
}

func (p *peekedBody) readChunk(result chan<- readResult) {
	next := readResult{err: io.ErrUnexpectedEOF} // of a reader that panics
	defer func() { result <- next }()
	buf := make([]byte, maxPeek)
	n, err := p.ReadCloser.Read(buf)
	next = readResult{buf[:n], err}
}

// Read implements io.Reader.
func (p *peekedBody) Read(b []byte) (int, error) {
	if len(p.buffered) == 0 && p.pending != nil {
		p.peekMore(nil)
	}
	if len(p.buffered) > 0 {
		n := copy(b, p.buffered)
		p.buffered = p.buffered[n:]
		return n, nil
	}
	if p.err != nil {
		return 0, p.err
	}
	return p.ReadCloser.Read(b)
}
