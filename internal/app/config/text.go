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

// sourceText is a file's text on its way to JSON. It knows where each byte stood in the file.
type sourceText struct {
	original        []byte
	current         []byte
	offsetMaps      [][]offsetMapping // of each replacement
	problems        []string          // variables that leave no JSON
	rejectedByNewer []string          // what newer versions of Orthanc refuse
}

// offsetMapping is the end of something that was replaced, in the new text and in the old.
type offsetMapping struct{ newEnd, oldEnd int }

// replaceMatches replaces each match of an expression. Parts are the match and its groups; before is
// all that stands in front of it.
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

// malformedMessage says where in the file something is wrong.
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

// toStrictJSON makes JSON of what Orthanc reads as such: without comments, and without a comma
// after the last element; with escaped control characters; 60 for +60, 060 and 60.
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
		case len(parts[2]) > 0: // Orthanc reads nothing in its place, which is no value
			t.problems = append(t.problems, t.malformedMessage(len(before), unsetVariableMessage(string(parts[2]))))
			return []byte("null")
		case token[0] != ',':
			if string(token) == "-" {
				return []byte("0") // which is what it is to Orthanc's parser
			}
			return lenientNumber.ReplaceAll(token, []byte("$1$2"))
		case len(before) > 0 && strings.IndexByte("[{,", before[len(before)-1]) < 0:
			return parts[1]
		}
		return token
	})
}

// unsetMarker stands around the name of a variable that has no value, until it is known whose
// text it is in. No file has this character.
const (
	unsetMarker       = "\ufdd0"
	unsetVariableExpr = unsetMarker + `([^` + unsetMarker + `]+)` + unsetMarker
)

var (
	unsetVariable = regexp.MustCompile(unsetVariableExpr)

	// orthancVariable are the variables that Orthanc replaces in a file before it reads it
	// (SubstituteVariables in its Toolbox.cpp): whatever is in the value counts.
	orthancVariable = regexp.MustCompile(`\$\{([^:]*?)\}|\$\{([^:]*?)(:-)(?:([^'"]*?)|"([^"]*?)"|'([^']*?)')\}`)

	// sidecarToken are those that a sidecar replaces, in strings only as text.
	sidecarToken    = regexp.MustCompile(`(?s)//[^\n]*|/\*.*?\*/|` + stringLiteralExpr + `|` + sidecarVariableExpr)
	sidecarVariable = regexp.MustCompile(sidecarVariableExpr)
)

const sidecarVariableExpr = `\$\{([A-Za-z_][A-Za-z0-9_]*)(:-([^}]*))?\}`

// unsetVariableMessage says what to do about a variable without a value.
func unsetVariableMessage(name string) string {
	return fmt.Sprintf("environment variable %q is not set; set it, or write ${%s:-default}", name, name)
}

// expandVariables replaces variables. One without a value and default leaves its name, marked.
func (t *sourceText) expandVariables(sidecar bool, getenv func(string) (string, bool)) {
	value := func(name string, hasDefault bool, otherwise []byte) []byte {
		switch value, ok := getenv(name); {
		case ok:
			return bytes.ToValidUTF8([]byte(value), []byte(string(utf8.RuneError)))
		case hasDefault:
			return otherwise
		case strings.ContainsAny(name, "\"\\\r\n"): // of no variable: ${ stands somewhere, and } much later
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
					quoted, _ := json.Marshal(value) //nolint:errchkjson // a string
					return quoted[1 : len(quoted)-1]
				}
				return value(string(p[1]), len(p[2]) > 0, p[3])
			})
		}
		return p[0]
	})
}

// stripUnsetVariables has nothing in the place of each variable without a value, as Orthanc has.
func stripUnsetVariables(text string) string { return unsetVariable.ReplaceAllString(text, "") }
