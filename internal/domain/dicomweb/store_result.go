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
	// OnItem, if not nil, is called for each instance that the response names by its UID.
	OnItem func(StoreItem)

	Stored      int
	Failed      int // failed instances, plus failures that name no instance
	Duplicates  int // the part of Failed that the archive already had
	Reason      int // the first reason that is not "duplicate", if there is one (PS3.18, table I.2-2); 0 if none was given
	Unconfirmed int // instances that were sent but not listed; set by Reconcile

	decompressor   *streamDecompressor // nil for an uncompressed response
	inFailureList  bool                // the current sequence lists failures
	inInstanceList bool                // the current sequence is tagStoredInstances or tagFailedInstances
	itemHasUID     bool                // the current item names an instance
	itemReason     int                 // the failure reason of the current item
	itemUID        []byte              // the UID of the current item, if OnItem is set
	expectsUID     bool                // the current attribute holds that UID
	expectsReason  bool                // the next number is the failure reason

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

// StoreItem is what a STOW-RS response says about one instance.
type StoreItem struct {
	UID    string
	Failed bool
	Reason int // 0 if none was given
}

// maxUIDLength is twice the limit of the standard, to leave room for padding and white space.
const maxUIDLength = 128

// tagLength is the length of a DICOM tag, such as "00081197".
const tagLength = 8

// The tags of a STOW-RS response that the parser needs (PS3.18, I.1).
const (
	tagInstance           = "00080018" // not standard here, but Amazon's sample for HealthImaging reads it from failed items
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

// ReasonProcessingFailure is the reason for any fault that has none of its own (PS3.7, annex C).
// Orthanc, Azure and dcm4chee also report it while their storage is unavailable.
const ReasonProcessingFailure = 0x0110

// IsDuplicate reports whether a failure reason means that the archive already has the instance.
func IsDuplicate(reason int) bool { return reason == ReasonDuplicate || reason == ReasonDuplicateAzure }

// NewStoreResult returns a parser for a response with the given Content-Encoding. It returns nil if
// the encoding is not supported.
func NewStoreResult(contentEncoding string) *StoreResult {
	r := new(StoreResult)
	switch strings.ToLower(contentEncoding) {
	case "", "identity":
	case "gzip", "x-gzip", "deflate":
		r.decompressor = newStreamDecompressor(r)
	default:
		return nil
	}
	return r
}

// Feed parses the next piece of the response body, as it was received.
func (r *StoreResult) Feed(piece []byte) {
	if r.decompressor != nil {
		r.decompressor.feed(piece)
		return
	}
	_, _ = r.Write(piece)
}

// Write implements io.Writer. It parses uncompressed text.
func (r *StoreResult) Write(piece []byte) (int, error) {
	for _, b := range piece {
		switch {
		case r.quote != 0:
			r.scanQuoted(b)
		case b == '<':
			r.isXML, r.markup = true, b
		case r.markup != 0:
			r.scanMarkup(b)
		case b == '"' && !r.isXML:
			r.quote, r.textLength = b, 0
		case b == '{' && !r.isXML:
			r.depth++
		case b == '}' && !r.isXML:
			r.closeLevel()
		case r.expectsReason:
			r.scanReasonDigit(b)
		case r.isXML && b > ' ':
			r.scanUID(b)
		}
	}
	return len(piece), nil
}

// scanMarkup handles a byte between "<" and ">" that is not part of a quoted value.
func (r *StoreResult) scanMarkup(b byte) {
	isDeclaration := r.markup == '?' || r.markup == '!' // An apostrophe in a comment starts no string.
	switch {
	case r.markup == '<':
		r.markup = b
	case b == '>':
		switch {
		case r.markup == '/':
			r.closeLevel()
		case !isDeclaration && r.previous != '/':
			r.depth++
		}
		r.markup = 0
	case !isDeclaration && (b == '"' || b == '\''):
		r.quote, r.textLength = b, 0
	}
	r.previous = b
}

// scanQuoted handles a byte of a quoted string. Any string of tagLength bytes may be a tag.
func (r *StoreResult) scanQuoted(b byte) {
	if b == r.quote && !r.escaped {
		r.quote = 0
		if r.textLength == tagLength {
			r.handleTag(string(r.text[:]))
		}
		r.endJSONString()
		return
	}
	if !r.isXML {
		r.scanUID(b)
	}
	if r.textLength < tagLength {
		r.text[r.textLength] = b
	}
	r.textLength++
	r.escaped = b == '\\' && !r.escaped && !r.isXML
}

// scanUID handles a byte of text inside an attribute of an item.
func (r *StoreResult) scanUID(b byte) {
	if r.expectsUID && r.depth > 3 && len(r.itemUID) < maxUIDLength {
		r.itemUID = append(r.itemUID, b)
	}
}

// endJSONString keeps the string that scanUID has collected if it is the UID, and not one of the
// other strings of its attribute.
func (r *StoreResult) endJSONString() {
	if r.isXML || !r.expectsUID || r.depth <= 3 {
		return
	}
	switch string(r.itemUID) {
	case "vr", "UI", "Value":
		r.itemUID = r.itemUID[:0]
	default:
		r.expectsUID = false
	}
}

func (r *StoreResult) handleTag(name string) {
	switch r.depth {
	case 1:
		r.inFailureList = name == tagFailedInstances || strings.EqualFold(name, tagOtherFailures)
		r.inInstanceList = name == tagFailedInstances || name == tagStoredInstances
	case 3:
		isSubstitute := name == tagInstance && r.inInstanceList && !r.itemHasUID
		holdsUID := name == tagReferencedInstance || isSubstitute
		if holdsUID {
			r.itemHasUID = true
			r.itemUID = r.itemUID[:0] // The standard attribute replaces a substitute that came before it.
		}
		r.expectsUID = holdsUID && r.OnItem != nil
		r.expectsReason = name == tagFailureReason
	}
}

func (r *StoreResult) scanReasonDigit(b byte) {
	switch {
	case '0' <= b && b <= '9' && r.itemReason < 1<<16:
		r.itemReason = 10*r.itemReason + int(b-'0')
	case r.itemReason != 0:
		r.expectsReason = false
	}
}

// closeLevel handles the end of a JSON object or an XML element. Only depth 3 counts as an item,
// because the attributes of an item may contain nested sequences.
func (r *StoreResult) closeLevel() {
	if r.depth == 3 {
		r.countItem()
		r.itemHasUID, r.itemReason, r.expectsReason = false, 0, false
		r.itemUID, r.expectsUID = r.itemUID[:0], false
	}
	if r.depth == 2 {
		r.inInstanceList = false
	}
	r.depth = max(0, r.depth-1)
}

func (r *StoreResult) countItem() {
	if uid := strings.TrimSpace(strings.TrimSuffix(string(r.itemUID), `\u0000`)); uid != "" {
		r.OnItem(StoreItem{UID: uid, Failed: r.inFailureList || r.itemReason != 0, Reason: r.itemReason})
	}
	switch {
	case !r.itemHasUID && r.itemReason == 0: // An empty item; in XML, Orthanc adds one after each real item.
	case !r.inFailureList && r.itemReason == 0:
		r.Stored++
	default:
		if r.Failed == r.Duplicates {
			r.Reason = r.itemReason
		}
		r.Failed++
		if IsDuplicate(r.itemReason) {
			r.Duplicates++
		}
	}
}

// Finish ends the parsing. It returns v, or nil if r is nil or the response could not be
// decompressed completely.
func (r *StoreResult) Finish() *StoreResult {
	if r != nil && r.decompressor != nil && !r.decompressor.finish() {
		return nil
	}
	return r
}

// Reconcile compares the counts with the number of instances that were sent, and sets Unconfirmed.
func (r *StoreResult) Reconcile(sent int) {
	others := r.Failed - r.Duplicates
	if r.Stored >= sent && others > 0 { // If an instance is listed as both stored and failed, the failure counts.
		r.Stored = max(0, sent-others)
	}
	r.Failed = min(r.Failed, max(0, sent-r.Stored)) // An archive may list one instance several times.
	r.Duplicates = max(0, r.Failed-others)
	r.Unconfirmed = max(0, sent-r.Stored-r.Failed)
}

// OnlyDuplicatesFailed reports whether there are failures, and all of them are instances that the
// archive already had.
func (r *StoreResult) OnlyDuplicatesFailed() bool {
	return r != nil && r.Failed > 0 && r.Failed == r.Duplicates && r.Unconfirmed == 0
}

// IsFailure reports whether a response with a successful status lists failures or does not confirm
// all instances. Orthanc also treats that as a failure. A nil StoreResult is no failure.
func (r *StoreResult) IsFailure(status int) bool {
	return r != nil && (r.Failed > 0 || r.Unconfirmed > 0 || r.Stored == 0 && status == http.StatusAccepted)
}
