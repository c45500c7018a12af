// Package textfile decodes text files as Windows tools save them. Notepad can start a file with a
// byte order mark (BOM), and the operators > and >> of Windows PowerShell write UTF-16. Such files
// are also copied to other systems, so the package works the same everywhere.
package textfile

import (
	"bytes"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode returns the text of a file in UTF-8, without a byte order mark. It converts UTF-16 that
// starts with such a mark, and puts U+FFFD in place of a damaged character. Content without a mark
// is returned unchanged, so that no guess can alter a secret. Line endings are kept.
func Decode(content []byte) []byte {
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), content) // It accepts any bytes.
	return text
}

// DecodePEM returns the content of a PEM file as encoding/pem needs it. A bundle is often made by
// joining files, so its encoding can change, and byte order marks can appear, at any block.
// encoding/pem would silently skip such blocks. PEM is ASCII, so DecodePEM only has to remove the
// marks and the zero bytes of UTF-16. Content without them, such as the system's large CA bundle, is
// returned without a copy.
func DecodePEM(content []byte) []byte {
	for _, unwanted := range []string{"\ufeff", "\xff\xfe", "\xfe\xff", "\x00"} {
		if bytes.Contains(content, []byte(unwanted)) {
			content = bytes.ReplaceAll(content, []byte(unwanted), nil)
		}
	}
	return content
}
