// Package sanitize puts text where people read it. Users, archives, providers and other
// nodes choose names and messages, and text has to stay text wherever it is shown: a
// terminal obeys no part of it, a log or a table gets no more lines, and a shell runs
// nothing.
//
// It imports only the standard library, so that every package may use it.
package sanitize

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Line returns a text as it can be shown in one line, or in a cell of a table. What cannot
// be seen, or turns the direction of a line around, is escaped as in JSON.
func Line(text string) string { return escape(text, "") }

// Lines is Line for several lines, and for JSON, whose values stay the same.
func Lines(text string) string { return escape(text, "\n\t") }

func escape(text, keep string) string {
	needsEscape := func(r rune) bool { return !unicode.IsPrint(r) && !strings.ContainsRune(keep, r) }
	text = strings.ToValidUTF8(text, string(utf8.RuneError))
	if !strings.ContainsFunc(text, needsEscape) {
		return text
	}
	var b strings.Builder
	for _, r := range text {
		if !needsEscape(r) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.String()
}

// Writer shows whole texts by Lines. It takes no part of a character.
type Writer struct{ To io.Writer }

// Write implements io.Writer.
func (w Writer) Write(text []byte) (int, error) {
	if _, err := io.WriteString(w.To, Lines(string(text))); err != nil {
		return 0, err
	}
	return len(text), nil
}

// shellSafePattern has only signs that no shell reads.
var shellSafePattern = regexp.MustCompile(`^[A-Za-z0-9._:/@=+][A-Za-z0-9._:/@=+-]*$`)

// Word returns a text that goes into a command for people to copy, or where that is no
// plain word, what names it: they put it there themselves.
func Word(text, placeholder string) string {
	if shellSafePattern.MatchString(text) {
		return text
	}
	return strings.ToUpper(placeholder)
}
