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

// text is a file's text on its way to JSON. It knows where each byte stood in the file.
type text struct {
	file   []byte
	now    []byte
	moves  [][]move // of each replacement
	faults []string // variables that leave no JSON
	newer  []string // what newer versions of Orthanc refuse
}

// move is the end of something that was replaced, in the new text and in the old.
type move struct{ now, then int }

// replace replaces each match of an expression. Parts are the match and its groups; before is
// all that stands in front of it.
func (t *text) replace(what *regexp.Regexp, by func(parts [][]byte, before []byte) []byte) {
	var out []byte
	var moves []move
	last := 0
	for _, at := range what.FindAllSubmatchIndex(t.now, -1) {
		parts := make([][]byte, 0, len(at)/2)
		for i := 0; i < len(at); i += 2 {
			parts = append(parts, t.now[max(at[i], 0):max(at[i+1], 0)])
		}
		out = append(append(out, t.now[last:at[0]]...), by(parts, t.now[:at[0]])...)
		last = at[1]
		moves = append(moves, move{len(out), last})
	}
	t.now, t.moves = append(out, t.now[last:]...), append(t.moves, moves)
}

// malformed says where in the file something is wrong.
func (t *text) malformed(at int, what string) string {
	for _, moves := range slices.Backward(t.moves) {
		i, _ := slices.BinarySearchFunc(moves, at+1, func(m move, at int) int { return m.now - at })
		if i > 0 {
			at += moves[i-1].then - moves[i-1].now
		}
		if i < len(moves) {
			at = min(at, moves[i].then-1)
		}
	}
	before := t.file[:min(at, len(t.file))]
	line := 1 + bytes.Count(before, []byte("\n"))
	column := 1 + utf8.RuneCount(before[bytes.LastIndexByte(before, '\n')+1:])
	return fmt.Sprintf("malformed JSON at line %d, column %d: %s", line, column, what)
}

const aString = `"(?:[^"\\]|\\.)*"`

var (
	notPlain = regexp.MustCompile(`(?s)` + aString + `|//[^\n]*|/\*.*?\*/`)
	notJSON  = regexp.MustCompile(`(?s)` + aString + `|,\s*([\]}])|[-+0-9][-+0-9.eE]*|` + named)
	control  = regexp.MustCompile(`[\x00-\x1f]`)
	number   = regexp.MustCompile(`^(?:\+|(-))?0*([0-9].*?)\.?$`)
)

// plain makes JSON of what Orthanc reads as such: without comments, and without a comma
// after the last element; with escaped control characters; 60 for +60, 060 and 60.
func (t *text) plain() {
	t.replace(notPlain, func(parts [][]byte, before []byte) []byte {
		if parts[0][0] != '"' {
			return []byte(" ")
		}
		return control.ReplaceAllFunc(parts[0], func(c []byte) []byte {
			if len(t.newer) == 0 {
				t.newer = []string{t.malformed(len(before), "a string has a line end or a tab in it, and newer versions of Orthanc do not start with it; write \\n or \\t")}
			}
			return fmt.Appendf(nil, `\u%04x`, c[0])
		})
	})
	t.replace(notJSON, func(parts [][]byte, before []byte) []byte {
		token := parts[0]
		switch before := bytes.TrimSpace(before); {
		case token[0] == '"':
			return token
		case len(parts[2]) > 0: // Orthanc reads nothing in its place, which is no value
			t.faults = append(t.faults, t.malformed(len(before), notSet(string(parts[2]))))
			return []byte("null")
		case token[0] != ',':
			if string(token) == "-" {
				return []byte("0") // which is what it is to Orthanc's parser
			}
			return number.ReplaceAll(token, []byte("$1$2"))
		case len(before) > 0 && strings.IndexByte("[{,", before[len(before)-1]) < 0:
			return parts[1]
		}
		return token
	})
}

// unset stands around the name of a variable that has no value, until it is known whose
// text it is in. No file has this character.
const (
	unset = "\ufdd0"
	named = unset + `([^` + unset + `]+)` + unset
)

var (
	isUnset = regexp.MustCompile(named)

	// orthancs are the variables that Orthanc replaces in a file before it reads it
	// (SubstituteVariables in its Toolbox.cpp): whatever is in the value counts.
	orthancs = regexp.MustCompile(`\$\{([^:]*?)\}|\$\{([^:]*?)(:-)(?:([^'"]*?)|"([^"]*?)"|'([^']*?)')\}`)

	// sidecars are those that a sidecar replaces, in strings only as text.
	sidecars = regexp.MustCompile(`(?s)//[^\n]*|/\*.*?\*/|` + aString + `|` + ofSidecar)
	inString = regexp.MustCompile(ofSidecar)
)

const ofSidecar = `\$\{([A-Za-z_][A-Za-z0-9_]*)(:-([^}]*))?\}`

// notSet says what to do about a variable without a value.
func notSet(name string) string {
	return fmt.Sprintf("environment variable %q is not set; set it, or write ${%s:-default}", name, name)
}

// expand replaces variables. One without a value and default leaves its name, marked.
func (t *text) expand(sidecar bool, getenv func(string) (string, bool)) {
	value := func(name string, hasDefault bool, otherwise []byte) []byte {
		switch value, ok := getenv(name); {
		case ok:
			return bytes.ToValidUTF8([]byte(value), []byte(string(utf8.RuneError)))
		case hasDefault:
			return otherwise
		case strings.ContainsAny(name, "\"\\\r\n"): // of no variable: ${ stands somewhere, and } much later
			return nil
		}
		return []byte(unset + name + unset)
	}
	if !sidecar {
		t.replace(orthancs, func(p [][]byte, before []byte) []byte {
			name := string(p[1]) + string(p[2])
			if name == "" {
				t.faults = append(t.faults, t.malformed(len(before), fmt.Sprintf("%q names no variable, and Orthanc does not start with it", p[0])))
			}
			return value(name, len(p[3]) > 0, slices.Concat(p[4], p[5], p[6]))
		})
		return
	}
	t.replace(sidecars, func(p [][]byte, _ []byte) []byte {
		switch p[0][0] {
		case '$':
			return value(string(p[1]), len(p[2]) > 0, p[3])
		case '"':
			return inString.ReplaceAllFunc(p[0], func(variable []byte) []byte {
				p := inString.FindSubmatch(variable)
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

// withoutUnset has nothing in the place of each variable without a value, as Orthanc has.
func withoutUnset(text string) string { return isUnset.ReplaceAllString(text, "") }
