// Package orthancjson splits Orthanc's JSON dialect into tokens, and defines the limits for a
// configuration file.
//
// Beyond RFC 8259, the dialect has comments, ${VARIABLES} outside strings, and numbers such as +60,
// 060 and 60. Libraries for JSON with comments reject the last two. The tokenizer accepts any
// bytes, allocates nothing and takes linear time. Its callers check the grammar.
package orthancjson

import (
	"bytes"
	"fmt"
)

const (
	// MaxBytes limits the size of a file. A whole orthanc.json with thousands of modalities stays
	// below 1 MiB.
	MaxBytes = 8 << 20
	// MaxDepth limits nesting, and therefore recursion, as Orthanc's parser does. Real files have 6
	// levels.
	MaxDepth = 1000
)

// ErrTooDeep is the error for a file that exceeds MaxDepth.
var ErrTooDeep = fmt.Errorf("objects and arrays are nested more than %d levels deep", MaxDepth)

// CheckSize returns an error if a file of this size exceeds MaxBytes.
func CheckSize(size int) error {
	if size > MaxBytes {
		return fmt.Errorf("the file has %d bytes; the limit is %d (%d MiB)", size, MaxBytes, MaxBytes>>20)
	}
	return nil
}

// Kind is the kind of a token.
type Kind int

// The kinds of tokens.
const (
	Space       Kind = iota // one white space character, or a byte order mark
	Comment                 // from // through the end of the line, or from /* through */
	String                  // includes its quotes
	Number                  // a run of digits, signs, points and exponent letters
	Variable                // from ${ through }
	Punctuation             // a bracket, a comma or a colon
	Other                   // any other single byte, such as a letter of "true"
	Unclosed                // a string, comment or variable that extends to the end of the text
)

// Token is the part text[Start:End] of a text.
type Token struct {
	Kind       Kind
	Start, End int
}

const byteOrderMark = "\ufeff"

// TokenAt returns the token that begins at start, which must be an offset in text. The token is
// never empty.
func TokenAt(text []byte, start int) Token {
	kind, length := scan(text[start:])
	return Token{Kind: kind, Start: start, End: start + length}
}

// scan returns the kind and the length of the first token of a text.
func scan(text []byte) (kind Kind, length int) {
	switch first := text[0]; {
	case first == ' ', first == '\t', first == '\r', first == '\n':
		return Space, 1
	case first == '{', first == '}', first == '[', first == ']', first == ',', first == ':':
		return Punctuation, 1
	case first == '"':
		return scanString(text)
	case startsNumber(first):
		return Number, numberLength(text)
	case bytes.HasPrefix(text, []byte("//")):
		return Comment, lineLength(text)
	case bytes.HasPrefix(text, []byte("/*")):
		return scanDelimited(text, Comment, "*/")
	case bytes.HasPrefix(text, []byte("${")):
		return scanDelimited(text, Variable, "}")
	case bytes.HasPrefix(text, []byte(byteOrderMark)):
		return Space, len(byteOrderMark)
	}
	return Other, 1
}

// scanDelimited scans a token that opens with two characters and ends with closing.
func scanDelimited(text []byte, kind Kind, closing string) (Kind, int) {
	const opening = 2
	if i := bytes.Index(text[opening:], []byte(closing)); i >= 0 {
		return kind, opening + i + len(closing)
	}
	return Unclosed, len(text)
}

// lineLength returns the length of the first line, including the character that ends it. As in
// Orthanc, a carriage return ends a line even without a line feed.
func lineLength(text []byte) int {
	if i := bytes.IndexAny(text, "\r\n"); i >= 0 {
		return i + 1
	}
	return len(text)
}

func scanString(text []byte) (Kind, int) {
	for i := 1; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case '"':
			return String, i + 1
		}
	}
	return Unclosed, len(text)
}

func numberLength(text []byte) int {
	for i, b := range text {
		if !startsNumber(b) && b != '.' && b != 'e' && b != 'E' {
			return i
		}
	}
	return len(text)
}

func startsNumber(b byte) bool {
	isDigit := '0' <= b && b <= '9'
	return isDigit || b == '-' || b == '+'
}
