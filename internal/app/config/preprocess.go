package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// sourceText is the text of a file while it is rewritten into strict JSON. It can map each offset
// back to the original file, so that messages have the right line and column.
type sourceText struct {
	original        []byte
	current         []byte
	offsetMaps      [][]offsetMapping // one list for each call of replaceMatches
	problems        []string          // errors, such as variables that leave the JSON invalid
	rejectedByNewer []string          // mistakes that newer versions of Orthanc refuse
}

// offsetMapping records where a replaced span ends in the new text and in the old text.
type offsetMapping struct{ newEnd, oldEnd int }

// replaceMatches replaces each match of pattern by the result of replacement. That function
// receives the match and its groups as parts, and all text in front of the match as before.
func (t *sourceText) replaceMatches(pattern *regexp.Regexp, replacement func(parts [][]byte, before []byte) []byte) {
	var out []byte
	var mappings []offsetMapping
	last := 0
	for _, at := range pattern.FindAllSubmatchIndex(t.current, -1) {
		parts := make([][]byte, 0, len(at)/2)
		for i := 0; i < len(at); i += 2 {
			parts = append(parts, t.current[max(at[i], 0):max(at[i+1], 0)])
		}
		out = append(append(out, t.current[last:at[0]]...), replacement(parts, t.current[:at[0]])...)
		last = at[1]
		mappings = append(mappings, offsetMapping{len(out), last})
	}
	t.current, t.offsetMaps = append(out, t.current[last:]...), append(t.offsetMaps, mappings)
}

// malformedMessage formats a problem with its line and column in the original file. at is an offset
// in the current text.
func (t *sourceText) malformedMessage(at int, problem string) string {
	for _, mappings := range slices.Backward(t.offsetMaps) {
		i, _ := slices.BinarySearchFunc(mappings, at+1, func(m offsetMapping, at int) int { return m.newEnd - at })
		if i > 0 {
			at += mappings[i-1].oldEnd - mappings[i-1].newEnd
		}
		if i < len(mappings) {
			at = min(at, mappings[i].oldEnd-1)
		}
	}
	before := t.original[:min(at, len(t.original))]
	line := 1 + bytes.Count(before, []byte("\n"))
	column := 1 + utf8.RuneCount(before[bytes.LastIndexByte(before, '\n')+1:])
	return fmt.Sprintf("malformed JSON at line %d, column %d: %s", line, column, problem)
}

const stringLiteralExpr = `"(?:[^"\\]|\\.)*"`

var (
	stringOrComment = regexp.MustCompile(`(?s)` + stringLiteralExpr + `|//[^\n]*|/\*.*?\*/`)
	lenientToken    = regexp.MustCompile(`(?s)` + stringLiteralExpr + `|,\s*([\]}])|[-+0-9][-+0-9.eE]*|` + unsetVariableExpr)
	controlChar     = regexp.MustCompile(`[\x00-\x1f]`)
	lenientNumber   = regexp.MustCompile(`^(?:\+|(-))?0*([0-9].*?)\.?$`)
)

// toStrictJSON rewrites Orthanc's JSON dialect into standard JSON. It removes comments and trailing
// commas, escapes control characters, and turns "+60", "060" and "60." into 60.
func (t *sourceText) toStrictJSON() {
	t.replaceMatches(stringOrComment, func(parts [][]byte, before []byte) []byte {
		if parts[0][0] != '"' {
			return []byte(" ")
		}
		return controlChar.ReplaceAllFunc(parts[0], func(c []byte) []byte {
			if len(t.rejectedByNewer) == 0 {
				t.rejectedByNewer = []string{t.malformedMessage(len(before), "a string has a line end or a tab in it, and newer versions of Orthanc do not start with it; write \\n or \\t")}
			}
			return fmt.Appendf(nil, `\u%04x`, c[0])
		})
	})
	t.replaceMatches(lenientToken, func(parts [][]byte, before []byte) []byte {
		token := parts[0]
		switch before := bytes.TrimSpace(before); {
		case token[0] == '"':
			return token
		case len(parts[2]) > 0: // an unset variable outside a string: Orthanc substitutes nothing, so the value is missing
			t.problems = append(t.problems, t.malformedMessage(len(before), unsetVariableMessage(string(parts[2]))))
			return []byte("null")
		case token[0] != ',':
			if string(token) == "-" {
				return []byte("0") // Orthanc's parser reads a lone minus sign as 0
			}
			return lenientNumber.ReplaceAll(token, []byte("$1$2"))
		case len(before) > 0 && strings.IndexByte("[{,", before[len(before)-1]) < 0:
			return parts[1]
		}
		return token
	})
}

// unsetMarker encloses the name of an unset variable until it is known which setting contains it.
// It is a Unicode noncharacter, and readJSON removes it from the input.
const (
	unsetMarker       = "\ufdd0"
	unsetVariableExpr = unsetMarker + `([^` + unsetMarker + `]+)` + unsetMarker
)

var (
	unsetVariable = regexp.MustCompile(unsetVariableExpr)

	// orthancVariable matches the variables that Orthanc substitutes in a file before parsing it
	// (SubstituteVariables in its Toolbox.cpp). The value is inserted without escaping.
	orthancVariable = regexp.MustCompile(`\$\{([^:]*?)\}|\$\{([^:]*?)(:-)(?:([^'"]*?)|"([^"]*?)"|'([^']*?)')\}`)

	// sidecarToken matches comments, strings, and variables outside strings. A sidecar treats them
	// differently: inside a string, a variable's value is escaped.
	sidecarToken    = regexp.MustCompile(`(?s)//[^\n]*|/\*.*?\*/|` + stringLiteralExpr + `|` + sidecarVariableExpr)
	sidecarVariable = regexp.MustCompile(sidecarVariableExpr)
)

const sidecarVariableExpr = `\$\{([A-Za-z_][A-Za-z0-9_]*)(:-([^}]*))?\}`

// unsetVariableMessage returns the message for a variable that is not set.
func unsetVariableMessage(name string) string {
	return fmt.Sprintf("environment variable %q is not set; set it, or write ${%s:-default}", name, name)
}

// expandVariables substitutes environment variables. A variable that is unset and has no default is
// replaced by its name between two unsetMarkers.
func (t *sourceText) expandVariables(sidecar bool, getenv func(string) (string, bool)) {
	value := func(name string, hasDefault bool, otherwise []byte) []byte {
		switch value, ok := getenv(name); {
		case ok:
			return bytes.ToValidUTF8([]byte(value), []byte(string(utf8.RuneError)))
		case hasDefault:
			return otherwise
		case strings.ContainsAny(name, "\"\\\r\n"): // not a real variable: a stray ${ was matched with a much later }
			return nil
		}
		return []byte(unsetMarker + name + unsetMarker)
	}
	if !sidecar {
		t.replaceMatches(orthancVariable, func(p [][]byte, before []byte) []byte {
			name := string(p[1]) + string(p[2])
			if name == "" {
				t.problems = append(t.problems, t.malformedMessage(len(before), fmt.Sprintf("%q names no variable, and Orthanc does not start with it", p[0])))
			}
			return value(name, len(p[3]) > 0, slices.Concat(p[4], p[5], p[6]))
		})
		return
	}
	t.replaceMatches(sidecarToken, func(p [][]byte, _ []byte) []byte {
		switch p[0][0] {
		case '$':
			return value(string(p[1]), len(p[2]) > 0, p[3])
		case '"':
			return sidecarVariable.ReplaceAllFunc(p[0], func(variable []byte) []byte {
				p := sidecarVariable.FindSubmatch(variable)
				if value, ok := getenv(string(p[1])); ok {
					quoted, _ := json.Marshal(value) //nolint:errchkjson // a string always encodes
					return quoted[1 : len(quoted)-1]
				}
				return value(string(p[1]), len(p[2]) > 0, p[3])
			})
		}
		return p[0]
	})
}

// stripUnsetVariables replaces each marked unset variable by the empty string, as Orthanc does.
func stripUnsetVariables(text string) string { return unsetVariable.ReplaceAllString(text, "") }
