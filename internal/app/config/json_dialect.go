package config

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"
)

// toStrictJSON rewrites Orthanc's JSON dialect into standard JSON. It removes comments and trailing
// commas, escapes control characters, and turns "+60", "060" and "60." into 60. Removed text is
// overwritten with spaces, so that the remaining text keeps its offsets. Only the escaping shifts
// them.
func (t *sourceText) toStrictJSON() {
	text := bytes.Clone(t.current)
	out := textEditor{old: text}
	previous := byte('[') // the first byte of the previous token
	trailingComma := -1   // the offset of the previous token if it is a comma that follows a value
	for start, end := 0, 0; start < len(text); start = end {
		end = tokenEnd(text, start)
		token, first := text[start:end], text[start]
		switch {
		case isJSONSpace(first):
			continue
		case isComment(token):
			overwritePadded(token, nil)
			continue
		case first == '"':
			if bytes.ContainsFunc(token, isControl) && isClosedString(token) {
				t.noteControlCharacter(start)
				out.replace(start, end, escapeControlCharacters(token))
			}
		case (first == ']' || first == '}') && trailingComma >= 0:
			text[trailingComma] = ' '
		case startsNumber(first):
			overwritePadded(token, strictNumber(token))
		case bytes.HasPrefix(token, []byte(unsetMarker)):
			// Orthanc substitutes nothing for an unset variable outside a string, so the value is missing.
			t.addMessageAt(&t.problems, start, "%s", unsetVariableMessage(strings.Trim(string(token), unsetMarker)))
			overwritePadded(token, []byte("null"))
		}
		if trailingComma = -1; first == ',' && previous != '[' && previous != '{' && previous != ',' {
			trailingComma = start
		}
		previous = first
	}
	t.apply(&out)
}

// tokenEnd returns the end of the string, comment, number or unset variable that begins at start.
// Any other byte is a token of its own. A string or comment that is not closed extends to the end.
func tokenEnd(text []byte, start int) int {
	rest := text[start:]
	through := func(skip int, closing string) int {
		if i := bytes.Index(rest[skip:], []byte(closing)); i >= 0 {
			return start + skip + i + len(closing)
		}
		return len(text)
	}
	switch {
	case rest[0] == '"':
		return stringEnd(text, start)
	case startsNumber(rest[0]):
		end := start + 1
		for end < len(text) && (startsNumber(text[end]) || text[end] == '.' || text[end] == 'e' || text[end] == 'E') {
			end++
		}
		return end
	case bytes.HasPrefix(rest, []byte("//")):
		return through(2, "\n")
	case bytes.HasPrefix(rest, []byte("/*")):
		return through(2, "*/")
	case bytes.HasPrefix(rest, []byte(unsetMarker)):
		return through(len(unsetMarker), unsetMarker)
	}
	return start + 1
}

// stringEnd returns the offset after the string that begins at start, or the length of text if the
// string is not closed.
func stringEnd(text []byte, start int) int {
	for i := start + 1; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case '"':
			return i + 1
		}
	}
	return len(text)
}

// isClosedString reports whether a string token ends with a quote. An unclosed string is left as it
// is, so that the syntax error points to the end of its line.
func isClosedString(token []byte) bool { return len(token) > 1 && token[len(token)-1] == '"' }

// isComment reports whether a token is a complete comment.
func isComment(token []byte) bool {
	return bytes.HasPrefix(token, []byte("//")) || bytes.HasPrefix(token, []byte("/*")) && bytes.HasSuffix(token[2:], []byte("*/"))
}

func isJSONSpace(b byte) bool { return b == ' ' || b == '\t' || b == '\r' || b == '\n' }

func isControl(r rune) bool { return r < ' ' }

func startsNumber(b byte) bool { return b == '-' || b == '+' || '0' <= b && b <= '9' }

// overwritePadded replaces token in place by replacement, which must not be longer, and pads it with
// spaces.
func overwritePadded(token, replacement []byte) {
	for i := copy(token, replacement); i < len(token); i++ {
		token[i] = ' '
	}
}

var lenientNumber = regexp.MustCompile(`^(?:\+|(-))?0*([0-9].*?)\.?$`)

// strictNumber returns a number without a plus sign, leading zeros and a final decimal point.
func strictNumber(token []byte) []byte {
	digits := bytes.TrimPrefix(token, []byte("-"))
	switch {
	case len(digits) == 0:
		return []byte("0") // Orthanc's parser reads a lone minus sign as 0
	case digits[0] != '+' && (digits[0] != '0' || len(digits) == 1) && digits[len(digits)-1] != '.':
		return token
	}
	return lenientNumber.ReplaceAll(token, []byte("$1$2"))
}

// noteControlCharacter records that the string at offset start contains a control character. Only
// the first such string in a file is recorded.
func (t *sourceText) noteControlCharacter(start int) {
	if len(t.rejectedByNewerOrthanc) == 0 {
		t.rejectedByNewerOrthanc = []string{t.malformedMessage(start, `a string contains a line break or a tab, which newer versions of Orthanc reject; write \n or \t instead`)}
	}
}

func escapeControlCharacters(token []byte) (escaped []byte) {
	for _, b := range token {
		if isControl(rune(b)) {
			escaped = fmt.Appendf(escaped, `\u%04x`, b)
		} else {
			escaped = append(escaped, b)
		}
	}
	return escaped
}
