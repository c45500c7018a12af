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

// verdict is what an answer says about the token.
type verdict int

const (
	unknown  verdict = iota // a failure or a throttle may have come before it was looked at
	accepted                // a server that finds no such study has looked past it
	refusal401
	detour   // a page for people, or the way to one: a guard that takes nobody for logged in
	doubtful // mostly about the request: a 403, a redirect that somebody follows
)

// judge returns what an answer says about the token it was asked for with. A detour is a
// page for people, or a redirect that nobody follows.
func judge(req *http.Request, resp *http.Response, isDetour bool) verdict {
	switch status := resp.StatusCode; {
	case status == http.StatusUnauthorized:
		return refusal401
	case isDetour:
		return detour
	case status == http.StatusForbidden, leadsAway(req, resp):
		return doubtful
	case status == http.StatusProxyAuthRequired, status == http.StatusTooManyRequests, status >= http.StatusInternalServerError:
		return unknown
	}
	return accepted
}

// leadsAway reports whether an answer sends its reader to another host.
func leadsAway(req *http.Request, resp *http.Response) bool {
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

// isPage reports whether an answer is a page for people although the request asked
// for something else, or for whatever there is of what is never a page. It may read the
// beginning of the answer's body, as a task of tasks.
func isPage(req *http.Request, resp *http.Response, tasks *taskgroup.Group) bool {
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
		return isDICOM(req.URL.Path) && holdsPage(resp, tasks)
	}
	return holdsPage(resp, tasks)
}

// isDICOM reports whether a path names what DICOMweb answers with DICOM or JSON
// (PS3.18, 10): a service, or what it holds. A rendering of it may be a page.
func isDICOM(path string) bool {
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
	// peekTime is how long that may take. A login page comes at once, and an archive
	// that is still at work may need minutes.
	peekTime = 2 * time.Second
)

// holdsPage reports whether the body of an answer begins as a page does. Its type does
// not tell: several web frameworks call every text HTML, and an empty one, too. The body
// can still be read from its beginning.
func holdsPage(resp *http.Response, tasks *taskgroup.Group) (page bool) {
	if resp.Body == nil || resp.Body == http.NoBody {
		return false
	}
	body := &peeked{ReadCloser: resp.Body, tasks: tasks}
	resp.Body = body
	enough := time.NewTimer(peekTime)
	defer enough.Stop()
	for sure := false; !sure && body.more(enough.C); {
		page, sure = beginsPage(body.seen)
	}
	return page
}

// firstName finds the name of the first element, or of the document type before it.
var firstName = regexp.MustCompile(`(?is)^(?:\s|<\?.*?\?>|<!--.*?-->)*<(?:!doctype\s+)?(?:[\w.-]+:)?([\w.-]+)[\s/>]`)

// beginsPage reports whether a text begins as a page does, and whether more of the text
// cannot change that.
func beginsPage(text []byte) (page, sure bool) {
	packed, err := gzip.NewReader(bytes.NewReader(text)) // some servers pack unasked
	if err == nil {
		text, _ = io.ReadAll(io.LimitReader(packed, maxPeek)) // what there is of it so far
	}
	text = bytes.TrimLeft(text, "\uFEFF \t\r\n")
	if !bytes.HasPrefix(text, []byte("<")) {
		return false, utf8.FullRune(text) && (err == nil || errors.Is(err, gzip.ErrHeader)) // else too short to tell
	}
	name := firstName.FindSubmatch(text)
	return name == nil || !bytes.EqualFold(name[1], []byte("NativeDicomModel")), name != nil // PS3.19, A.1
}

// peeked is a body whose beginning was looked at.
type peeked struct {
	io.ReadCloser
	tasks *taskgroup.Group
	seen  []byte     // and not yet passed on
	err   error      // that came after it
	due   chan piece // of a read that is under way; nil for none
}

type piece struct {
	text []byte
	err  error
}

// more reads on, and reports whether there is more to look at. It leaves a read that takes
// too long to whoever reads the body next.
func (p *peeked) more(enough <-chan time.Time) bool {
	if p.err != nil || len(p.seen) >= maxPeek {
		return false
	}
	if p.due == nil {
		due := make(chan piece, 1)
		if !p.tasks.Go("beginning of an answer", func(context.Context) { p.read(due) }) {
			return false
		}
		p.due = due
	}
	select {
	case next := <-p.due:
		p.seen, p.err, p.due = append(p.seen, next.text...), next.err, nil
		return len(next.text) > 0 || next.err == nil
	case <-enough:
		return false
	}
}

func (p *peeked) read(to chan<- piece) {
	next := piece{err: io.ErrUnexpectedEOF} // of a reader that panics
	defer func() { to <- next }()
	buf := make([]byte, maxPeek)
	n, err := p.ReadCloser.Read(buf)
	next = piece{buf[:n], err}
}

// Read implements io.Reader.
func (p *peeked) Read(b []byte) (int, error) {
	if len(p.seen) == 0 && p.due != nil {
		p.more(nil)
	}
	if len(p.seen) > 0 {
		n := copy(b, p.seen)
		p.seen = p.seen[n:]
		return n, nil
	}
	if p.err != nil {
		return 0, p.err
	}
	return p.ReadCloser.Read(b)
}
