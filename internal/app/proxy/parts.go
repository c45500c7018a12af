package proxy

import (
	"bytes"
	"mime"
	"strconv"
	"strings"
)

// parts counts the instances of an upload while it passes by. The header of each says how
// long it is, as Orthanc writes it, so that nothing else is looked at. Where one does not,
// nothing is known of that upload.
type parts struct {
	delimiter string // before each of them, and with two more dashes after the last (RFC 2046, 5.1.1)
	count     int
	closed    bool // the last one is over
	lost      bool // this cannot be followed

	line   []byte
	header bool  // the line belongs to the header of an instance
	length int64 // which that header tells; -1: not yet
	ahead  int64 // bytes of an instance that are still to pass
}

// maxLine is more than any delimiter (70 characters) or line of a header needs.
const maxLine = 256

// partsOf returns nil for what is no multipart body.
func partsOf(contentType string) *parts {
	kind, params, err := mime.ParseMediaType(contentType)
	if err != nil || !strings.HasPrefix(kind, "multipart/") || params["boundary"] == "" {
		return nil
	}
	return &parts{delimiter: "--" + params["boundary"]}
}

// pass takes the next piece of the upload.
func (p *parts) pass(piece []byte) {
	for len(piece) > 0 && !p.lost && !p.closed {
		if n := min(p.ahead, int64(len(piece))); n > 0 {
			piece, p.ahead = piece[n:], p.ahead-n
			continue
		}
		text, rest, whole := bytes.Cut(piece, []byte("\n"))
		if piece = rest; len(p.line)+len(text) > maxLine {
			p.lost = true
			return
		}
		p.line = append(p.line, text...)
		line := strings.TrimSuffix(string(p.line), "\r")
		p.closed = !p.header && line == p.delimiter+"--" // no line need end it
		if whole {
			p.read(line)
			p.line = p.line[:0]
		}
	}
}

// read takes a line between two instances.
func (p *parts) read(line string) {
	switch {
	case p.closed, !p.header && line == "":
	case !p.header:
		p.header, p.length, p.lost = true, -1, line != p.delimiter
	case line == "":
		p.header, p.ahead, p.lost = false, p.length, p.length < 0
		p.count++
	default:
		name, value, _ := strings.Cut(line, ":")
		switch value = strings.TrimSpace(value); strings.ToLower(name) {
		case "content-length":
			n, err := strconv.ParseInt(value, 10, 64)
			p.length, p.lost = n, err != nil || n < 0
		case "content-type":
			// Metadata and bulk data come in parts of their own (PS3.18, 10.5), as many as there are.
			kind, _, _ := strings.Cut(value, ";")
			p.lost = !strings.EqualFold(strings.TrimSpace(kind), "application/dicom")
		}
	}
}

// known returns how many instances a whole upload had, and false where that is not known.
func (p *parts) known() (n int, ok bool) {
	if p == nil || p.lost || !p.closed {
		return 0, false
	}
	return p.count, true
}
