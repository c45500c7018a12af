package proxy

import (
	"bytes"
	"mime"
	"strconv"
	"strings"
)

// InstanceCounter counts the instances of an upload while it passes by. The header of each says how
// long it is, as Orthanc writes it, so that nothing else is looked at. Where one does not,
// nothing is known of that upload.
type InstanceCounter struct {
	delimiter string // before each of them, and with two more dashes after the last (RFC 2046, 5.1.1)
	count     int
	closed    bool // the last one is over
	gaveUp    bool // this cannot be followed

	line       []byte
	inHeader   bool  // the line belongs to the header of an instance
	partLength int64 // which that header tells; -1: not yet
	remaining  int64 // bytes of an instance that are still to pass
}

// maxLineLength is more than any delimiter (70 characters) or line of a header needs.
const maxLineLength = 256

// NewInstanceCounter returns nil for what is no multipart body.
func NewInstanceCounter(contentType string) *InstanceCounter {
	kind, params, err := mime.ParseMediaType(contentType)
	if err != nil || !strings.HasPrefix(kind, "multipart/") || params["boundary"] == "" {
		return nil
	}
	return &InstanceCounter{delimiter: "--" + params["boundary"]}
}

// Feed takes the next piece of the upload.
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
		p.closed = !p.inHeader && line == p.delimiter+"--" // no line need end it
		if complete {
			p.parseLine(line)
			p.line = p.line[:0]
		}
	}
}

// parseLine takes a line between two instances.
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
			// Metadata and bulk data come in parts of their own (PS3.18, 10.5), as many as there are.
			kind, _, _ := strings.Cut(value, ";")
			p.gaveUp = !strings.EqualFold(strings.TrimSpace(kind), "application/dicom")
		}
	}
}

// Count returns how many instances a whole upload had, and false where that is not known.
func (p *InstanceCounter) Count() (n int, ok bool) {
	if p == nil || p.gaveUp || !p.closed {
		return 0, false
	}
	return p.count, true
}
