// Package sanitize makes untrusted text safe to display. Names and messages come from users,
// archives, providers and other instances. They must not be able to send control sequences to a
// terminal, add lines to a log or a table, or run commands when pasted into a shell.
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

// Line returns text in a form that is safe for one line or one table cell. Non-printable
// characters, including those that change the writing direction, are escaped as in JSON.
func Line(text string) string { return escape(text, "") }

// Lines is like Line, but keeps newlines and tabs. Applied to JSON, it does not change the decoded
// values.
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

// Writer is an io.Writer that passes its input through Lines. A multi-byte character must not be
// split across two writes.
type Writer struct{ To io.Writer }

// Write implements io.Writer.
func (w Writer) Write(text []byte) (int, error) {
	if _, err := io.WriteString(w.To, Lines(string(text))); err != nil {
		return 0, err
	}
	return len(text), nil
}

// shellSafePattern matches a word that has no special meaning to a shell and does not start with a
// dash.
var shellSafePattern = regexp.MustCompile(`^[A-Za-z0-9._:/@=+][A-Za-z0-9._:/@=+-]*$`)

// ShellArgOrPlaceholder returns text if it is safe as an unquoted argument in a command that users
// copy. Otherwise it returns placeholder in upper case, for the user to replace.
func ShellArgOrPlaceholder(text, placeholder string) string {
	if shellSafePattern.MatchString(text) {
		return text
	}
	return strings.ToUpper(placeholder)
}

// QuoteForShell returns text as one word of a POSIX shell, with quotes if it needs them.
func QuoteForShell(text string) string {
	if shellSafePattern.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
