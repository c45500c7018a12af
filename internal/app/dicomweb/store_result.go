package dicomweb

import (
	"net/http"
	"strings"
)

// StoreResult is a streaming parser that counts the stored and failed instances in a STOW-RS
// response. The HTTP status is not enough: many archives respond with 200 regardless of what they
// stored, and 202 can also mean that everything was stored but modified. A response may list
// thousands of instances by UID, and the parser keeps none of them.
type StoreResult struct {
	Stored        int
	Failed        int // failed instances, plus failures that name no instance
	nonDuplicates int // the part of Failed that is not due to a duplicate
	Reason        int // the first reason that is not "duplicate", if there is one (PS3.18, table I.2-2); 0 if none was given
	Unconfirmed   int // instances that were sent but not listed; set by Reconcile

	decompressor  *streamDecompressor // nil for an uncompressed response
	inFailureList bool                // the current sequence lists failures
	itemHasUID    bool                // the current item names an instance
	itemReason    int                 // the failure reason of the current item
	expectsReason bool                // the next number is the failure reason

	// The response is JSON or XML (PS3.18, F.2.2; PS3.19, A.1). Both nest in the same way: depth 1
	// is the dataset, 2 an attribute such as a sequence, 3 an item of that sequence, and 4 an
	// attribute of the item. An attribute's tag appears as a quoted string one level above the
	// attribute.
	depth      int
	quote      byte // the closing quote of the current string; 0 outside of strings
	escaped    bool // the previous byte of the string was a backslash
	text       [tagLength]byte
	textLength int // the length of the current string so far, which may exceed len(text)
	isXML      bool
	markup     byte // the first byte after "<"; 0 outside of XML tags
	previous   byte // the previous byte of the current XML tag
}

// tagLength is the length of a DICOM tag, such as "00081197".
const tagLength = 8

// The tags of a STOW-RS response that the parser needs (PS3.18, I.1).
const (
	tagReferencedInstance = "00081155"
	tagFailureReason      = "00081197"
	tagFailedInstances    = "00081198"
	tagStoredInstances    = "00081199"
	tagOtherFailures      = "0008119A" // failures without a UID, such as a part that is not DICOM
)

// The failure reasons that mean that the archive already has the instance.
const (
	ReasonDuplicate      = 0x0111 // PS3.7, annex C
	ReasonDuplicateAzure = 0xB00E // Azure's conformance statement: 45070
)

// NewStoreResult returns a parser for a response with the given Content-Encoding. It returns nil if
// the encoding is not supported.
func NewStoreResult(contentEncoding string) *StoreResult {
	v := new(StoreResult)
	switch strings.ToLower(contentEncoding) {
	case "", "identity":
	case "gzip", "x-gzip", "deflate":
		v.decompressor = newStreamDecompressor(v)
	default:
		return nil
	}
	return v
}

// Feed parses the next piece of the response body, as it was received.
func (v *StoreResult) Feed(piece []byte) {
	if v.decompressor != nil {
		v.decompressor.feed(piece)
		return
	}
	_, _ = v.Write(piece)
}

// Write implements io.Writer. It parses uncompressed text.
func (v *StoreResult) Write(piece []byte) (int, error) {
	for _, b := range piece {
		switch {
		case v.quote != 0:
			v.scanQuoted(b)
		case b == '<':
			v.isXML, v.markup = true, b
		case v.markup != 0:
			v.scanMarkup(b)
		case b == '"' && !v.isXML:
			v.quote, v.textLength = b, 0
		case b == '{' && !v.isXML:
			v.depth++
		case b == '}' && !v.isXML:
			v.closeLevel()
		case v.expectsReason:
			v.scanReasonDigit(b)
		}
	}
	return len(piece), nil
}

// scanMarkup handles a byte between "<" and ">" that is not part of a quoted value.
func (v *StoreResult) scanMarkup(b byte) {
	isDeclaration := v.markup == '?' || v.markup == '!' // An apostrophe in a comment starts no string.
	switch {
	case v.markup == '<':
		v.markup = b
	case b == '>':
		switch {
		case v.markup == '/':
			v.closeLevel()
		case !isDeclaration && v.previous != '/':
			v.depth++
		}
		v.markup = 0
	case !isDeclaration && (b == '"' || b == '\''):
		v.quote, v.textLength = b, 0
	}
	v.previous = b
}

// scanQuoted handles a byte of a quoted string. Any string of tagLength bytes may be a tag.
func (v *StoreResult) scanQuoted(b byte) {
	if b == v.quote && !v.escaped {
		v.quote = 0
		if v.textLength == tagLength {
			v.handleTag(string(v.text[:]))
		}
		return
	}
	if v.textLength < tagLength {
		v.text[v.textLength] = b
	}
	v.textLength++
	v.escaped = b == '\\' && !v.escaped && !v.isXML
}

func (v *StoreResult) handleTag(name string) {
	switch v.depth {
	case 1:
		v.inFailureList = name == tagFailedInstances || strings.EqualFold(name, tagOtherFailures)
	case 3:
		v.itemHasUID = v.itemHasUID || name == tagReferencedInstance
		v.expectsReason = name == tagFailureReason
	}
}

func (v *StoreResult) scanReasonDigit(b byte) {
	switch {
	case '0' <= b && b <= '9' && v.itemReason < 1<<16:
		v.itemReason = 10*v.itemReason + int(b-'0')
	case v.itemReason != 0:
		v.expectsReason = false
	}
}

// closeLevel handles the end of a JSON object or an XML element. Only depth 3 counts as an item,
// because the attributes of an item may contain nested sequences.
func (v *StoreResult) closeLevel() {
	if v.depth == 3 {
		v.countItem()
		v.itemHasUID, v.itemReason, v.expectsReason = false, 0, false
	}
	v.depth = max(0, v.depth-1)
}

func (v *StoreResult) countItem() {
	switch {
	case !v.itemHasUID && v.itemReason == 0: // An empty item; in XML, Orthanc adds one after each real item.
	case !v.inFailureList && v.itemReason == 0:
		v.Stored++
	default:
		v.Failed++
		if v.nonDuplicates == 0 {
			v.Reason = v.itemReason
		}
		if v.itemReason != ReasonDuplicate && v.itemReason != ReasonDuplicateAzure {
			v.nonDuplicates++
		}
	}
}

// Finish ends the parsing. It returns v, or nil if v is nil or the response could not be
// decompressed completely.
func (v *StoreResult) Finish() *StoreResult {
	if v != nil && v.decompressor != nil && !v.decompressor.finish() {
		return nil
	}
	return v
}

// Reconcile compares the counts with the number of instances that were sent, and sets Unconfirmed.
func (v *StoreResult) Reconcile(sent int) {
	v.Failed = min(v.Failed, max(0, sent-v.Stored)) // An archive may list one instance several times.
	v.Unconfirmed = max(0, sent-v.Stored-v.Failed)
}

// onlyDuplicatesFailed reports whether there are failures, and all of them are instances that the
// archive already had.
func (v *StoreResult) onlyDuplicatesFailed() bool {
	return v != nil && v.Failed > 0 && v.nonDuplicates == 0 && v.Unconfirmed == 0
}

// IsFailure reports whether a response with a successful status lists failures or does not confirm
// all instances. Orthanc also treats that as a failure. A nil StoreResult is no failure.
func (v *StoreResult) IsFailure(status int) bool {
	return v != nil && (v.Failed > 0 || v.Unconfirmed > 0 || v.Stored == 0 && status == http.StatusAccepted)
}
