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

	// onContent, if not nil, receives the content of each part that is not empty.
	onContent func(piece []byte, isLast bool)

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
func (c *InstanceCounter) Feed(piece []byte) {
	for len(piece) > 0 && !c.gaveUp && !c.closed {
		if n := min(c.remaining, int64(len(piece))); n > 0 {
			c.remaining -= n
			if c.onContent != nil {
				c.onContent(piece[:n], c.remaining == 0)
			}
			piece = piece[n:]
			continue
		}
		text, rest, complete := bytes.Cut(piece, []byte("\n"))
		piece = rest
		c.line = append(c.line, text[:min(len(text), maxLineLength+1)]...)
		line := strings.TrimSuffix(string(c.line), "\r")
		// The closing delimiter needs no line break, so what follows it must not matter.
		c.closed = !c.inHeader && strings.HasPrefix(line, c.delimiter+"--")
		if !c.closed && len(c.line) > maxLineLength {
			c.gaveUp = true
			return
		}
		if complete {
			c.parseLine(line)
			c.line = c.line[:0]
		}
	}
}

// parseLine handles a complete line outside of the parts' content: a delimiter, a header line or an
// empty line.
func (c *InstanceCounter) parseLine(line string) {
	switch {
	case c.closed, !c.inHeader && line == "":
	case !c.inHeader:
		c.inHeader, c.partLength, c.gaveUp = true, -1, line != c.delimiter
	case line == "":
		c.inHeader, c.remaining, c.gaveUp = false, c.partLength, c.partLength < 0
		c.count++
	default:
		name, value, _ := strings.Cut(line, ":")
		switch value = strings.TrimSpace(value); strings.ToLower(name) {
		case "content-length":
			n, err := strconv.ParseInt(value, 10, 64)
			c.partLength, c.gaveUp = n, err != nil || n < 0
		case "content-type":
			// Metadata and bulk data are sent as separate parts (PS3.18, 10.5), so the number of
			// parts would not be the number of instances.
			kind, _, _ := strings.Cut(value, ";")
			c.gaveUp = !strings.EqualFold(strings.TrimSpace(kind), "application/dicom")
		}
	}
}

// Count returns the number of instances in the upload. It returns false if p is nil, or if the
// upload is incomplete or could not be parsed.
func (c *InstanceCounter) Count() (n int, ok bool) {
	if c == nil || c.gaveUp || !c.closed {
		return 0, false
	}
	return c.count, true
}
