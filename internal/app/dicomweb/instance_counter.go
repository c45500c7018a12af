package dicomweb

import (
	"bytes"
	"mime"
	"strconv"
	"strings"
)

// InstanceCounter counts the DICOM instances in a multipart upload while it is streamed. It relies
// on the Content-Length that Orthanc writes into each part's header, so it never scans the content.
// If a part has no length, the count is unknown.
type InstanceCounter struct {
	delimiter string // precedes each part; followed by "--" after the last part (RFC 2046, 5.1.1)
	count     int
	closed    bool // the closing delimiter has been seen
	gaveUp    bool // the body cannot be parsed, so the count is unknown

	line       []byte // the current line so far
	inHeader   bool   // the current line belongs to a part's header
	partLength int64  // the part's Content-Length; -1 until it is seen
	remaining  int64  // bytes of the part's content that are still to be skipped
}

// maxLineLength is enough for any delimiter (70 characters) or header line of a part.
const maxLineLength = 256

// NewInstanceCounter returns a counter for a body of this content type, or nil if the type is not
// multipart.
func NewInstanceCounter(contentType string) *InstanceCounter {
	kind, params, err := mime.ParseMediaType(contentType)
	if err != nil || !strings.HasPrefix(kind, "multipart/") || params["boundary"] == "" {
		return nil
	}
	return &InstanceCounter{delimiter: "--" + params["boundary"]}
}

// Feed parses the next piece of the upload.
func (p *InstanceCounter) Feed(piece []byte) {
	for len(piece) > 0 && !p.gaveUp && !p.closed {
		if n := min(p.remaining, int64(len(piece))); n > 0 {
			piece, p.remaining = piece[n:], p.remaining-n
			continue
		}
		text, rest, complete := bytes.Cut(piece, []byte("\n"))
		if piece = rest; len(p.line)+len(text) > maxLineLength {
			p.gaveUp = true
			return
		}
		p.line = append(p.line, text...)
		line := strings.TrimSuffix(string(p.line), "\r")
		p.closed = !p.inHeader && line == p.delimiter+"--" // The closing delimiter needs no line break.
		if complete {
			p.parseLine(line)
			p.line = p.line[:0]
		}
	}
}

// parseLine handles a complete line outside of the parts' content: a delimiter, a header line or an
// empty line.
func (p *InstanceCounter) parseLine(line string) {
	switch {
	case p.closed, !p.inHeader && line == "":
	case !p.inHeader:
		p.inHeader, p.partLength, p.gaveUp = true, -1, line != p.delimiter
	case line == "":
		p.inHeader, p.remaining, p.gaveUp = false, p.partLength, p.partLength < 0
		p.count++
	default:
		name, value, _ := strings.Cut(line, ":")
		switch value = strings.TrimSpace(value); strings.ToLower(name) {
		case "content-length":
			n, err := strconv.ParseInt(value, 10, 64)
			p.partLength, p.gaveUp = n, err != nil || n < 0
		case "content-type":
			// Metadata and bulk data are sent as separate parts (PS3.18, 10.5), so the number of
			// parts would not be the number of instances.
			kind, _, _ := strings.Cut(value, ";")
			p.gaveUp = !strings.EqualFold(strings.TrimSpace(kind), "application/dicom")
		}
	}
}

// Count returns the number of instances in the upload. It returns false if p is nil, or if the
// upload is incomplete or could not be parsed.
func (p *InstanceCounter) Count() (n int, ok bool) {
	if p == nil || p.gaveUp || !p.closed {
		return 0, false
	}
	return p.count, true
}
