package dicomweb

import (
	"bytes"
	"encoding/binary"
	"strings"
)

// FirstUIDWithin is how many bytes of an upload FirstInstanceUID needs. They cover the header of
// the first part, the preamble of its file, and the first elements of the file meta information.
const FirstUIDWithin = 1024

// FirstInstanceUID returns the Media Storage SOP Instance UID (0002,0003) of the first file in an
// upload, or "". A few files lack it or have a wrong one, so it is only a hint.
func FirstInstanceUID(head []byte) string {
	_, meta, _ := bytes.Cut(head, []byte("DICM"))
	_, element, _ := bytes.Cut(meta, []byte("\x02\x00\x03\x00UI")) // The meta information is always explicit VR little endian.
	if len(element) < 2 {
		return ""
	}
	length, value := int(binary.LittleEndian.Uint16(element)), element[2:]
	if length > len(value) {
		return ""
	}
	return strings.TrimRight(string(value[:length]), "\x00 ")
}
