package config

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"

	"orthanc-oauth/internal/util/orthancjson"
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
		next := tokenOrUnsetVariableAt(text, start)
		end = next.End
		token, first := text[start:end], text[start]
		switch {
		case next.Kind == orthancjson.Space:
			continue
		case next.Kind == orthancjson.Comment:
			overwritePadded(token, nil)
			continue
		case next.Kind == orthancjson.String: // An unclosed string stays, so that the syntax error points to the end of its line.
			if bytes.ContainsFunc(token, isControl) {
				t.noteControlCharacter(start)
				out.replace(start, end, escapeControlCharacters(token))
			}
		case (first == ']' || first == '}') && trailingComma >= 0:
			text[trailingComma] = ' '
		case next.Kind == orthancjson.Number:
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

// noteMisplacedComments records the comments that Orthanc's parser refuses. It must run before
// toStrictJSON, which removes them.
func (t *sourceText) noteMisplacedComments() {
	var previous byte // the first byte of the previous token
	commentAt := -1   // the offset of the first comment after that token
	depth := 0
	for token := (orthancjson.Token{}); token.End < len(t.current); {
		token = tokenOrUnsetVariableAt(t.current, token.End)
		if token.Kind == orthancjson.Comment && commentAt < 0 {
			commentAt = token.Start
		}
		if token.Kind == orthancjson.Comment || token.Kind == orthancjson.Space {
			continue
		}
		first := t.current[token.Start]
		if problem := describeCommentBetween(previous, first); commentAt >= 0 && problem != "" {
			t.addMessageAt(&t.misplacedComments, commentAt, "Orthanc does not start with %s", problem)
		}
		switch first {
		case '[', '{':
			depth++
		case ']', '}':
			depth--
		}
		if depth == 0 {
			return // Orthanc ignores the text after the top-level value.
		}
		previous = first
		commentAt = -1
	}
}

// describeCommentBetween describes a comment between two tokens, which are given by their first bytes, and
// says how to correct it. It returns "" if Orthanc accepts a comment there.
func describeCommentBetween(previous, next byte) string {
	switch {
	case previous == ',' && next == ']':
		return "a comment between a comma and ]; remove the comma after the list's last entry, or delete the comment"
	case previous == '[' && next == ']':
		return "a list that contains only comments; move them out of the list, or delete them"
	case next == ':':
		return "a comment between a key and its colon; move the comment before the key"
	}
	return ""
}

// tokenOrUnsetVariableAt returns the token that begins at start. The name of an unset variable is
// one token, together with its markers.
func tokenOrUnsetVariableAt(text []byte, start int) orthancjson.Token {
	rest, isUnset := bytes.CutPrefix(text[start:], []byte(unsetMarker))
	if !isUnset {
		return orthancjson.TokenAt(text, start)
	}
	_, after, _ := bytes.Cut(rest, []byte(unsetMarker))
	return orthancjson.Token{Kind: orthancjson.Variable, Start: start, End: len(text) - len(after)}
}

func isControl(r rune) bool { return r < ' ' }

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
