package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"orthanc-oauth/internal/util/orthancjson"
	"orthanc-oauth/internal/util/textfile"
)

// parsedJSON is a parsed file, with messages about its mistakes. tolerated lists the mistakes that
// every Orthanc silently accepts, and rejectedByNewerOrthanc those that only older versions accept.
type parsedJSON struct {
	tree                              any
	tolerated, rejectedByNewerOrthanc []string
	// toleratedInParts is used instead of tolerated if the configuration has several files. For a
	// sidecar, the mistakes in tolerated are errors. These are only warnings, because released
	// sidecars accept them in such a configuration.
	toleratedInParts []string
}

// readJSON parses the JSON dialect that Orthanc accepts. Beyond RFC 8259, it allows comments,
// trailing commas, control characters in strings, numbers such as "+60", "060" and "60.", invalid
// UTF-8, duplicate keys (the last one wins), and arbitrary text after the top-level value. If
// opts.Expand is set, variables are substituted first.
func readJSON(raw []byte, opts Options) (parsedJSON, error) {
	if err := orthancjson.CheckSize(len(raw)); err != nil {
		return parsedJSON{}, err
	}
	raw, err := decodeText(raw, opts.Sidecar)
	if err != nil {
		return parsedJSON{}, err
	}
	replacement := []byte(string(utf8.RuneError))
	if !utf8.Valid(raw) || bytes.Contains(raw, []byte(unsetMarker)) {
		raw = bytes.ReplaceAll(bytes.ToValidUTF8(raw, replacement), []byte(unsetMarker), replacement)
	}
	r := &treeReader{sourceText: sourceText{original: raw, current: raw}}
	if opts.Expand {
		r.expandVariables(opts.Sidecar, opts.Getenv)
	}
	r.toStrictJSON()
	if err := r.checkSyntax(opts); err != nil {
		return parsedJSON{}, err
	}
	tree := r.readTree()
	if problems := r.problems.all(); len(problems) > 0 {
		return parsedJSON{tree: tree}, errors.New(strings.Join(problems, "; "))
	}
	return parsedJSON{tree: tree, tolerated: r.tolerated.all(), rejectedByNewerOrthanc: r.rejectedByNewerOrthanc}, nil
}

// decodeText returns a configuration file as UTF-8 without a byte order mark. Only a sidecar's file
// may be UTF-16, because Orthanc cannot read that.
func decodeText(raw []byte, sidecar bool) ([]byte, error) {
	// Only the start is examined, because Orthanc ignores anything after the JSON value.
	startsAsUTF16 := func(text []byte) bool { return textfile.HasUTF16(text[:min(len(text), 8)]) }
	text := textfile.Decode(raw)
	switch {
	case startsAsUTF16(text):
		return nil, errors.New("the file " + textfile.MixedEncodingAdvice)
	case startsAsUTF16(raw) && !sidecar:
		return nil, errors.New("the file is UTF-16, which Orthanc cannot read; save it as UTF-8 (PowerShell: Set-Content -Encoding ascii)")
	}
	return text, nil
}

// checkSyntax cuts off any text after the top-level value, and returns other syntax errors with
// their line and column. It runs before the tree is built, because encoding/json reports a reliable
// offset only from Unmarshal.
func (r *treeReader) checkSyntax(opts Options) error {
	if json.Valid(r.current) {
		return nil
	}
	err := json.Unmarshal(r.current, new(json.RawMessage))
	syntax, ok := errors.AsType[*json.SyntaxError](err)
	if !ok {
		return err
	}
	// Offset counts the bytes read, including the offending byte.
	at := max(0, int(syntax.Offset)-1)
	problem := r.malformedMessage(at, explainSyntaxError(syntax, r.current[min(at, len(r.current)):]))
	if !strings.Contains(syntax.Error(), "after top-level value") {
		if names := unescapedVariables(r.original, opts); len(names) > 0 {
			problem = r.malformedMessage(at, explainUnescaped(names))
		}
		return errors.New(problem)
	}
	r.addMessageAt(&r.tolerated, at, "there is text after the end of the JSON, which Orthanc ignores; remove it, or check for an extra closing brace")
	r.current = r.current[:at]
	return nil
}

// explainSyntaxError rewords a syntax error for the person who edits the file. It also names the
// whole offending character: encoding/json names only its first byte, so that “ appears as â.
func explainSyntaxError(err *json.SyntaxError, rest []byte) string {
	if strings.Contains(err.Error(), "unexpected end") {
		return "the file is empty or ends too early; check for a missing closing bracket or quote"
	}
	_, where, isCharacter := strings.Cut(err.Error(), "' ")
	if !isCharacter {
		return err.Error()
	}
	found, _ := utf8.DecodeRune(rest)
	switch {
	case bytes.HasPrefix(rest, []byte("/*")):
		return "a comment is not closed with */"
	case describeHiddenCharacter(string(found)) != "" && found >= utf8.RuneSelf:
		return "the line " + describeHiddenCharacter(string(found)) + " outside a string, probably from copy and paste; replace it with a normal space"
	case where == "in string escape code":
		return fmt.Sprintf(`a backslash cannot be followed by %q; %s`, found, backslashAdvice)
	case where == `in \u hexadecimal character escape`:
		return `\u must be followed by four hexadecimal digits; ` + backslashAdvice
	case where == "looking for beginning of value":
		return fmt.Sprintf("expected a value, such as text in straight double quotes, but found %q", found)
	case where == "after object key:value pair", where == "after array element":
		return fmt.Sprintf("a comma or a bracket is missing before %q", found)
	case where == "looking for beginning of object key string":
		return fmt.Sprintf("expected a key in straight double quotes, but found %q", found)
	}
	return fmt.Sprintf("invalid character %q %s", found, where)
}

// explainUnparsedJSON describes a string that looks like an object or an array but has a syntax error, and
// returns "" for any other value. The Orthanc team's Docker images pass such a variable on as a string. The
// message quotes none of it, because it may contain a secret.
func explainUnparsedJSON(value any) string {
	text := strings.TrimSpace(valueOr(value, ""))
	if !strings.HasPrefix(text, "{") && !strings.HasPrefix(text, "[") {
		return ""
	}
	syntax, isMalformed := errors.AsType[*json.SyntaxError](json.Unmarshal([]byte(text), new(json.RawMessage)))
	if !isMalformed {
		return ""
	}
	lines := strings.Split(text[:syntax.Offset], "\n")
	return fmt.Sprintf("the value has a JSON syntax error in its line %d, column %d; a container's variable must be strict JSON, so look there for a comment, "+
		"a trailing comma, or a missing quote, comma or bracket", len(lines), utf8.RuneCountInString(lines[len(lines)-1]))
}
