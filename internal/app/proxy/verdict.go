package proxy

import (
	"net/http"
	"strings"
)

// verdict is what an archive says about the instances of an upload, counted while its
// answer passes by. The status alone does not tell: many answer 200 whatever they have
// stored, and 202 also if they have stored everything and changed something. The answer
// may list thousands of instances, and names them by their UIDs: none of that is kept.
type verdict struct {
	stored int
	failed int // instances, or failures that the archive names no instance for
	other  int // of these, for another reason than that the archive has the instance already
	reason int // of the first of the others, as in table I.2-2 of PS3.18; 0: none was given
	silent int // instances that were sent, and of which it says nothing

	packed  *unpacker // nil for an answer in plain text
	failing bool      // the list is one of failures
	named   bool      // the instance of the current item has a UID
	why     int       // it failed
	due     bool      // the next number is that reason

	// The answer is JSON or XML (PS3.18, F.2.2; PS3.19, A.1). Both nest in the same way: 1 is
	// the whole, 2 an attribute such as a list, 3 an item of that, and 4 its attributes. An
	// attribute's tag is quoted one level above it.
	depth   int
	quote   byte // that ends the quoted text; 0: this is none
	escaped bool // after a backslash there
	text    [tagLength]byte
	length  int  // of the quoted text so far, also of one that is longer
	xml     bool // else JSON
	markup  byte // the first character between < and >; 0: this is outside
	last    byte // the one before this, there
}

// tagLength is that of a tag, such as "00081197".
const tagLength = 8

// The tags that matter (PS3.18, I.1).
const (
	referencedInstance = "00081155"
	failureReason      = "00081197"
	failedInstances    = "00081198"
	storedInstances    = "00081199"
	otherFailures      = "0008119A" // which have no UID, as that of a part which is no DICOM
)

// The reasons of an archive that has the instance already.
const (
	duplicate      = 0x0111 // PS3.7, annex C
	duplicateAzure = 0xB00E // Azure's conformance statement: 45070
)

// verdictIn returns a verdict for an answer with a Content-Encoding, nil for one that
// cannot be read.
func verdictIn(coding string) *verdict {
	v := new(verdict)
	switch strings.ToLower(coding) {
	case "", "identity":
	case "gzip", "x-gzip", "deflate":
		v.packed = unpack(v)
	default:
		return nil
	}
	return v
}

// hear takes the next piece of the answer.
func (v *verdict) hear(piece []byte) {
	if v.packed != nil {
		v.packed.pass(piece)
		return
	}
	_, _ = v.Write(piece)
}

// Write implements io.Writer for what is not packed, or no longer.
func (v *verdict) Write(piece []byte) (int, error) {
	for _, b := range piece {
		switch {
		case v.quote != 0:
			v.quoted(b)
		case b == '<':
			v.xml, v.markup = true, b
		case v.markup != 0:
			v.element(b)
		case b == '"' && !v.xml:
			v.quote, v.length = b, 0
		case b == '{' && !v.xml:
			v.depth++
		case b == '}' && !v.xml:
			v.leave()
		case v.due:
			v.digit(b)
		}
	}
	return len(piece), nil
}

// element takes what is between < and >, without the values that are quoted there.
func (v *verdict) element(b byte) {
	aside := v.markup == '?' || v.markup == '!' // a comment may have an apostrophe
	switch {
	case v.markup == '<':
		v.markup = b
	case b == '>':
		switch {
		case v.markup == '/':
			v.leave()
		case !aside && v.last != '/':
			v.depth++
		}
		v.markup = 0
	case !aside && (b == '"' || b == '\''):
		v.quote, v.length = b, 0
	}
	v.last = b
}

func (v *verdict) quoted(b byte) {
	if b == v.quote && !v.escaped {
		v.quote = 0
		if v.length == tagLength {
			v.tag(string(v.text[:]))
		}
		return
	}
	if v.length < tagLength {
		v.text[v.length] = b
	}
	v.length++
	v.escaped = b == '\\' && !v.escaped && !v.xml
}

func (v *verdict) tag(name string) {
	switch v.depth {
	case 1:
		v.failing = name == failedInstances || strings.EqualFold(name, otherFailures)
	case 3:
		v.named = v.named || name == referencedInstance
		v.due = name == failureReason
	}
}

func (v *verdict) digit(b byte) {
	switch {
	case '0' <= b && b <= '9' && v.why < 1<<16:
		v.why = 10*v.why + int(b-'0')
	case v.why != 0:
		v.due = false
	}
}

// leave ends an object or an element. The attributes of one may hold lists of their own:
// only what ends at the level of an item is one.
func (v *verdict) leave() {
	if v.depth == 3 {
		v.count()
		v.named, v.why, v.due = false, 0, false
	}
	v.depth = max(0, v.depth-1)
}

func (v *verdict) count() {
	switch {
	case !v.named && v.why == 0: // nothing: Orthanc adds an empty element to each item in XML
	case !v.failing && v.why == 0:
		v.stored++
	default:
		v.failed++
		if v.other == 0 {
			v.reason = v.why
		}
		if v.why != duplicate && v.why != duplicateAzure {
			v.other++
		}
	}
}

// end returns what the whole answer says, nil if it could not be read.
func (v *verdict) end() *verdict {
	if v != nil && v.packed != nil && !v.packed.end() {
		return nil
	}
	return v
}

// over compares what was sent with what the archive has named in the end.
func (v *verdict) over(sent int) {
	v.failed = min(v.failed, max(0, sent-v.stored)) // of one instance it may say several things
	v.silent = max(0, sent-v.stored-v.failed)
}

// hadAll reports whether the archive has every instance that it did not store, since it had
// them before. After a repetition of the upload they are stored: by the attempt before.
func (v *verdict) hadAll() bool {
	return v != nil && v.failed > 0 && v.other == 0 && v.silent == 0
}

// isFailure reports whether an answer that is no error says that instances are missing, or
// does not say that they are there. Orthanc takes that for a failure, too.
func (v *verdict) isFailure(status int) bool {
	return v != nil && (v.failed > 0 || v.silent > 0 || v.stored == 0 && status == http.StatusAccepted)
}
