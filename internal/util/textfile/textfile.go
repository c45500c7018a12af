// Package textfile decodes text files as Windows tools save them. Notepad can start a file with a
// byte order mark (BOM), and the operators > and >> of Windows PowerShell write UTF-16. Such files
// are also copied to other systems, so the package works the same everywhere.
package textfile

import (
	"bytes"
	"encoding/binary"
	"slices"
	"unicode/utf16"
)

// These are the byte order marks of the supported encodings.
const (
	bomUTF8    = "\xef\xbb\xbf"
	bomUTF16LE = "\xff\xfe"
	bomUTF16BE = "\xfe\xff"
)

// Decode returns the text of a file in UTF-8, without a byte order mark. It converts UTF-16 that
// starts with such a mark. Other content, including damaged UTF-16, is returned unchanged, so that
// no guess can alter a secret. Line endings are kept.
func Decode(content []byte) []byte {
	order := utf16ByteOrder(content)
	if order == nil || len(content)%2 != 0 {
		return bytes.TrimPrefix(content, []byte(bomUTF8))
	}
	var units []uint16
	for pair := range slices.Chunk(content[len(bomUTF16LE):], 2) {
		units = append(units, order.Uint16(pair))
	}
	runes := utf16.Decode(units)
	if !slices.Equal(utf16.Encode(runes), units) { // The text has half of a surrogate pair.
		return content
	}
	return []byte(string(runes))
}

// utf16ByteOrder returns the byte order that content announces, or nil if it has no UTF-16 mark.
func utf16ByteOrder(content []byte) binary.ByteOrder {
	switch {
	case bytes.HasPrefix(content, []byte(bomUTF16LE)):
		return binary.LittleEndian
	case bytes.HasPrefix(content, []byte(bomUTF16BE)):
		return binary.BigEndian
	}
	return nil
}

// HasUTF16 reports whether all or part of content looks like UTF-16: it starts with that encoding's
// byte order mark, or a zero byte precedes each of two consecutive ASCII characters. If that is true
// of a result of Decode, the file is damaged, lacks the mark, or mixes two encodings.
func HasUTF16(content []byte) bool {
	for i := 0; i+3 < len(content); i++ {
		if content[i] == 0 && isASCIIText(content[i+1]) && content[i+2] == 0 && isASCIIText(content[i+3]) {
			return true
		}
	}
	return utf16ByteOrder(content) != nil
}

// MixedEncodingAdvice is the error text for a file whose decoded content still has UTF-16. It is
// meant to follow the name of the file.
const MixedEncodingAdvice = "contains UTF-16 text that is incomplete or mixed with another encoding, as after >> in PowerShell; create the file again as UTF-8"

func isASCIIText(b byte) bool { return b >= ' ' && b <= '~' || b == '\t' || b == '\r' || b == '\n' }

// DecodePEM returns the content of a PEM file as encoding/pem needs it. A bundle is often made by
// joining files, so its encoding can change, and byte order marks can appear, at any block.
// encoding/pem would silently skip such blocks. PEM is ASCII, so DecodePEM only has to remove the
// marks and the zero bytes of UTF-16. Content without them, such as the system's large CA bundle, is
// returned without a copy.
func DecodePEM(content []byte) []byte {
	for _, unwanted := range []string{bomUTF8, bomUTF16LE, bomUTF16BE, "\x00"} {
		if bytes.Contains(content, []byte(unwanted)) {
			content = bytes.ReplaceAll(content, []byte(unwanted), nil)
		}
	}
	return content
}
