package dicomweb

import (
	"bytes"
	"crypto/sha1" //nolint:gosec // Orthanc derives its ids with SHA-1.
	"encoding/binary"
	"encoding/hex"
	"slices"
	"strings"
	"unicode/utf8"
)

// Image identifies a DICOM file in an upload.
type Image struct {
	// ID is the id that Orthanc derives from the file's patient ID and UIDs.
	ID string
	// Study is the id that Orthanc derives for the study, or "" if StudyUID is.
	Study string
	// UID is the SOP Instance UID, or "" if the file does not show one.
	UID string
	// StudyUID is the Study Instance UID, or "" if the file does not show one.
	StudyUID string
	// SeriesUID is the Series Instance UID, or "" if the file does not show one.
	SeriesUID string
	// Uncertain is true if Orthanc may have derived another id, for example because the patient ID
	// is not ASCII.
	Uncertain bool
}

// These are the tags that identify an image (PS3.6), with the group in the upper half.
const (
	tagMetaInstanceUID = 0x0002_0003
	tagTransferSyntax  = 0x0002_0010
	tagInstanceUID     = 0x0008_0018
	tagPatientID       = 0x0010_0020
	tagStudyUID        = 0x0020_000D
	tagSeriesUID       = 0x0020_000E
	tagItem            = 0xFFFE_E000
	tagSequenceEnd     = 0xFFFE_E0DD
)

const (
	preambleLength  = 128
	undefinedLength = 0xFFFF_FFFF
	deflatedSyntax  = "1.2.840.10008.1.2.1.99"
	// maxIdentifierLength is the limit of the standard for a patient ID and for a UID.
	maxIdentifierLength = 64
	// maxValueLength bounds what is kept of an identifier. It leaves room for excessive padding.
	maxValueLength = 1 << 10
)

// imageOf returns an uncertain image. It assumes UTF-8 or else Latin-1, which is Orthanc's default.
func imageOf(values map[uint32]string) Image {
	patient, uid := values[tagPatientID], values[tagInstanceUID]
	if !utf8.ValidString(patient) {
		runes := make([]rune, len(patient))
		for i := range len(patient) {
			runes[i] = rune(patient[i])
		}
		patient = string(runes)
	}
	if uid == "" {
		uid = values[tagMetaInstanceUID]
	}
	study := patient + "|" + values[tagStudyUID]
	image := Image{ID: OrthancID(study + "|" + values[tagSeriesUID] + "|" + uid), UID: uid, StudyUID: values[tagStudyUID], SeriesUID: values[tagSeriesUID], Uncertain: true}
	if image.StudyUID != "" {
		image.Study = OrthancID(study)
	}
	return image
}

// OrthancID returns the ID that Orthanc derives from a patient ID and UIDs, which the text joins with "|". That is
// their SHA-1, in five groups of eight digits.
func OrthancID(text string) string {
	sum := sha1.Sum([]byte(text)) //nolint:gosec // See the import.
	id := make([]byte, 0, 45)
	for group := range slices.Chunk(sum[:], 4) {
		id = append(hex.AppendEncode(id, group), '-')
	}
	return string(id[:len(id)-1])
}

// hasPlainIdentifiers reports whether Orthanc uses the identifiers exactly as the file has them. It
// converts character sets, and its DICOM library corrects some malformed values.
func hasPlainIdentifiers(values map[uint32]string) bool {
	for _, tag := range []uint32{tagStudyUID, tagSeriesUID, tagInstanceUID} {
		if uid := values[tag]; uid == "" || !isPlainText(uid) {
			return false
		}
	}
	return isPlainText(values[tagPatientID])
}

func isPlainText(value string) bool {
	isSpecial := func(r rune) bool { return r < ' ' || r >= '~' || r == '\\' }
	return len(value) <= maxIdentifierLength && !strings.HasPrefix(value, " ") && !strings.ContainsFunc(value, isSpecial)
}

// elementReader walks through the data elements of a file (PS3.5, 7) while the file is streamed.
type elementReader struct {
	data []byte // These bytes have arrived, and are still to be read.
	skip int64  // So many bytes of a value that is not needed have yet to arrive.

	order    binary.ByteOrder
	explicit bool // Elements state their value representation (VR).

	lastTag     uint32 // The last element that was not inside a sequence has this tag.
	isIrregular bool   // An identifier is repeated, is not encoded as text, or is a UID with spaces.
	depth       int    // The number of open sequences of undefined length.
	// unknownDepth is the depth inside the outermost sequence with the VR "UN", or 0. The content of
	// such a sequence is always implicit VR little endian.
	unknownDepth int
}

// detectEncoding takes the encoding from the first element of the dataset, because some files state a wrong
// transfer syntax or none. It reports false if it needs more data.
func (r *elementReader) detectEncoding() bool {
	if len(r.data) < 6 {
		return false
	}
	*r = elementReader{data: r.data, order: binary.LittleEndian}
	isLetter := func(b byte) bool { return 'A' <= b && b <= 'Z' }
	r.explicit = isLetter(r.data[4]) && isLetter(r.data[5])
	if r.explicit && r.data[0] < r.data[1] { // The first group is below 0x0100.
		r.order = binary.BigEndian
	}
	return true
}

// readInto reads one element, and adds it to values if it is an identifier. If it needs more data, it reads
// nothing and reports false.
func (r *elementReader) readInto(values map[uint32]string) bool {
	element := r.data
	tag, vr, length, ok := r.readHeader()
	isNeeded := r.depth == 0 && isIdentifier(tag) && length != undefinedLength
	kept := int(min(length, maxValueLength))
	if !ok || isNeeded && len(r.data) < kept {
		r.data = element
		return false
	}
	if r.depth == 0 {
		r.lastTag = tag
	}
	if isNeeded {
		r.addIdentifier(values, tag, vr, r.data[:kept])
		r.isIrregular = r.isIrregular || length > maxValueLength
	}
	switch {
	case tag == tagSequenceEnd:
		r.closeSequence()
	case length == undefinedLength && tag != tagItem:
		r.openSequence(vr)
	case length == undefinedLength: // The elements of the item follow.
	default:
		r.skip = int64(length)
		r.data = r.skipValue(r.data)
	}
	return true
}

// skipValue returns what follows the value that is being skipped.
func (r *elementReader) skipValue(data []byte) []byte {
	n := min(r.skip, int64(len(data)))
	r.skip -= n
	return data[n:]
}

// addIdentifier reads a value as Orthanc's DICOM library does, which ignores a repeated element and
// removes the spaces from a UID.
func (r *elementReader) addIdentifier(values map[uint32]string, tag uint32, vr string, data []byte) {
	if _, isRepeated := values[tag]; isRepeated {
		r.isIrregular = true
		return
	}
	isText := vr != "UN" // Orthanc keeps the spaces of a value that is not marked as text.
	padding := "\x00"
	if isText {
		padding += " "
	}
	data = bytes.TrimRight(data, padding)
	value := string(data[:min(len(data), maxUIDLength)])
	if isText && tag != tagPatientID && strings.Contains(value, " ") {
		value = strings.ReplaceAll(value, " ", "")
		r.isIrregular = true
	}
	if r.explicit && vr != "UI" && vr != "LO" {
		r.isIrregular = true
	}
	values[tag] = value
}

func isIdentifier(tag uint32) bool {
	switch tag {
	case tagMetaInstanceUID, tagTransferSyntax, tagInstanceUID, tagPatientID, tagStudyUID, tagSeriesUID:
		return true
	}
	return false
}

func (r *elementReader) readHeader() (tag uint32, vr string, length uint32, ok bool) {
	const shortHeader, longHeader = 8, 12
	if len(r.data) < shortHeader {
		return 0, "", 0, false
	}
	order, explicit := r.order, r.explicit
	if r.unknownDepth > 0 {
		order, explicit = binary.LittleEndian, false
	}
	header := r.data
	tag = uint32(order.Uint16(header))<<16 | uint32(order.Uint16(header[2:]))
	r.data = header[shortHeader:]
	if isDelimiter := tag >= tagItem; isDelimiter || !explicit {
		return tag, "", order.Uint32(header[4:]), true
	}
	switch vr = string(header[4:6]); vr {
	case "OB", "OD", "OF", "OL", "OV", "OW", "SQ", "SV", "UC", "UN", "UR", "UT", "UV":
		if len(header) < longHeader {
			return 0, "", 0, false
		}
		r.data = header[longHeader:]
		return tag, vr, order.Uint32(header[8:]), true
	}
	return tag, vr, uint32(order.Uint16(header[6:])), true
}

func (r *elementReader) openSequence(vr string) {
	r.depth++
	if vr == "UN" {
		r.unknownDepth = r.depth
	}
}

func (r *elementReader) closeSequence() {
	if r.depth == r.unknownDepth {
		r.unknownDepth = 0
	}
	r.depth = max(0, r.depth-1)
}
