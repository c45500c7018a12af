package proxy

import (
	"net/http"
	"strings"
)

// StoreResult is what an archive says about the instances of an upload, counted while its
// answer passes by. The status alone does not tell: many answer 200 whatever they have
// stored, and 202 also if they have stored everything and changed something. The answer
// may list thousands of instances, and names them by their UIDs: none of that is kept.
type StoreResult struct {
	Stored        int
	Failed        int // instances, or failures that the archive names no instance for
	nonDuplicates int // of these, for another reason than that the archive has the instance already
	Reason        int // of the first of the others, as in table I.2-2 of PS3.18; 0: none was given
	Unconfirmed   int // instances that were sent, and of which it says nothing

	decompressor  *streamDecompressor // nil for an answer in plain text
	inFailureList bool                // the list is one of failures
	itemHasUID    bool                // the instance of the current item has a UID
	itemReason    int                 // it failed
	expectsReason bool                // the next number is that reason

	// The answer is JSON or XML (PS3.18, F.2.2; PS3.19, A.1). Both nest in the same way: 1 is
	// the whole, 2 an attribute such as a list, 3 an item of that, and 4 its attributes. An
	// attribute's tag is quoted one level above it.
	depth      int
	quote      byte // that ends the quoted text; 0: this is none
	escaped    bool // after a backslash there
	text       [tagLength]byte
	textLength int  // of the quoted text so far, also of one that is longer
	isXML      bool // else JSON
	markup     byte // the first character between < and >; 0: this is outside
	previous   byte // the one before this, there
}

// tagLength is that of a tag, such as "00081197".
const tagLength = 8

// The tags that matter (PS3.18, I.1).
const (
	tagReferencedInstance = "00081155"
	tagFailureReason      = "00081197"
	tagFailedInstances    = "00081198"
	tagStoredInstances    = "00081199"
	tagOtherFailures      = "0008119A" // which have no UID, as that of a part which is no DICOM
)

// The reasons of an archive that has the instance already.
const (
	ReasonDuplicate      = 0x0111 // PS3.7, annex C
	ReasonDuplicateAzure = 0xB00E // Azure's conformance statement: 45070
)

// NewStoreResult returns a verdict for an answer with a Content-Encoding, nil for one that
// cannot be read.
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

// Feed takes the next piece of the answer.
func (v *StoreResult) Feed(piece []byte) {
	if v.decompressor != nil {
		v.decompressor.feed(piece)
		return
	}
	_, _ = v.Write(piece)
}

// Write implements io.Writer for what is not packed, or no longer.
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

// scanMarkup takes what is between < and >, without the values that are quoted there.
func (v *StoreResult) scanMarkup(b byte) {
	isDeclaration := v.markup == '?' || v.markup == '!' // a comment may have an apostrophe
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

// closeLevel ends an object or an element. The attributes of one may hold lists of their own:
// only what ends at the level of an item is one.
func (v *StoreResult) closeLevel() {
	if v.depth == 3 {
		v.countItem()
		v.itemHasUID, v.itemReason, v.expectsReason = false, 0, false
	}
	v.depth = max(0, v.depth-1)
}

func (v *StoreResult) countItem() {
	switch {
	case !v.itemHasUID && v.itemReason == 0: // nothing: Orthanc adds an empty element to each item in XML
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

// Finish returns what the whole answer says, nil if it could not be read.
func (v *StoreResult) Finish() *StoreResult {
	if v != nil && v.decompressor != nil && !v.decompressor.finish() {
		return nil
	}
	return v
}

// Reconcile compares what was sent with what the archive has named in the end.
func (v *StoreResult) Reconcile(sent int) {
	v.Failed = min(v.Failed, max(0, sent-v.Stored)) // of one instance it may say several things
	v.Unconfirmed = max(0, sent-v.Stored-v.Failed)
}

// onlyDuplicatesFailed reports whether the archive has every instance that it did not store, since it had
// them before. After a repetition of the upload they are stored: by the attempt before.
func (v *StoreResult) onlyDuplicatesFailed() bool {
	return v != nil && v.Failed > 0 && v.nonDuplicates == 0 && v.Unconfirmed == 0
}

// IsFailure reports whether an answer that is no error says that instances are missing, or
// does not say that they are there. Orthanc takes that for a failure, too.
func (v *StoreResult) IsFailure(status int) bool {
	return v != nil && (v.Failed > 0 || v.Unconfirmed > 0 || v.Stored == 0 && status == http.StatusAccepted)
}
