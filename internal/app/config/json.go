package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"
	"unicode/utf8"

	"orthanc-oauth/internal/secret"
)

const (
	// maxFileBytes bounds a configuration file. A whole orthanc.json with thousands
	// of modalities stays below 1 MiB.
	maxFileBytes = 8 << 20
	// maxDepth bounds nesting, and with it recursion, as Orthanc's parser does; real
	// files have 6 levels.
	maxDepth = 1000
	// byteOrderMark is what editors on Windows write in front of UTF-8.
	byteOrderMark = "\ufeff"
)

// parsedJSON is a parsed file, what Orthanc's parser passes over in silence, and what its
// newer versions do not.
type parsedJSON struct {
	tree                       any
	tolerated, rejectedByNewer []string
}

// readJSON parses what Orthanc accepts as JSON, which is more than RFC 8259 does:
// comments; a comma after the last element; control characters in strings; +60,
// 060 and 60.; bytes that are not UTF-8; a key that stands twice, of which the last
// counts; anything after the end. With opts.Expand variables are replaced first.
func readJSON(raw []byte, opts Options) (parsedJSON, error) {
	if len(raw) > maxFileBytes {
		return parsedJSON{}, fmt.Errorf("file of %d bytes; allowed: at most %d", len(raw), maxFileBytes)
	}
	if secret.IsUTF16(raw) {
		return parsedJSON{}, errors.New("the file " + secret.UTF16Advice)
	}
	replacement := []byte(string(utf8.RuneError))
	raw = bytes.ToValidUTF8(bytes.TrimPrefix(raw, []byte(byteOrderMark)), replacement)
	raw = bytes.ReplaceAll(raw, []byte(unsetMarker), replacement)
	r := &treeReader{sourceText: sourceText{original: raw, current: raw}}
	if opts.Expand {
		r.expandVariables(opts.Sidecar, opts.Getenv)
	}
	r.toStrictJSON()
	if err := r.checkSyntax(opts); err != nil {
		return parsedJSON{}, err
	}
	r.dec = json.NewDecoder(bytes.NewReader(r.current))
	r.dec.UseNumber()
	tree := r.readValue(0)
	if len(r.problems) > 0 {
		return parsedJSON{tree: tree}, errors.New(strings.Join(r.problems, "; "))
	}
	return parsedJSON{tree, r.tolerated, r.rejectedByNewer}, nil
}

// checkSyntax cuts off what follows the first value, and reports a syntax error with
// its line and column. It runs before the tree is read because only here
// encoding/json tells the offset reliably.
func (r *treeReader) checkSyntax(opts Options) error {
	var whole json.RawMessage
	err := json.Unmarshal(r.current, &whole)
	syntax, ok := errors.AsType[*json.SyntaxError](err)
	if !ok {
		return err
	}
	// Offset counts the bytes read, the offending one included.
	at := max(0, int(syntax.Offset)-1)
	problem := r.malformedMessage(at, explainSyntaxError(syntax, r.current[min(at, len(r.current)):]))
	if !strings.Contains(syntax.Error(), "after top-level value") {
		if names := unescapedVariables(r.original, opts); len(names) > 0 {
			problem = r.malformedMessage(at, explainUnescaped(names))
		}
		return errors.New(problem)
	}
	r.tolerated = append(r.tolerated, problem+"; all from there on is not read")
	r.current = r.current[:at]
	return nil
}

// explainSyntaxError says what a syntax error means to somebody who edits the file. The library names
// the first byte of a character only, of “ an â.
func explainSyntaxError(err *json.SyntaxError, rest []byte) string {
	_, where, isCharacter := strings.Cut(err.Error(), "' ")
	if !isCharacter {
		return err.Error()
	}
	found, _ := utf8.DecodeRune(rest)
	switch {
	case bytes.HasPrefix(rest, []byte("/*")):
		return "a comment does not end"
	case where == "after object key:value pair", where == "after array element":
		return fmt.Sprintf("a comma or a bracket is missing before %q", found)
	case where == "looking for beginning of object key string":
		return fmt.Sprintf("found %q where a key in straight quotes is due", found)
	}
	return fmt.Sprintf("invalid character %q %s", found, where)
}

// treeReader builds a tree of map[string]any, []any, string, json.Number, bool
// and nil.
type treeReader struct {
	sourceText
	dec       *json.Decoder
	tolerated []string
}

// readValue reads the next value, of which the syntax is known to be right.
func (r *treeReader) readValue(depth int) (value any) {
	if depth == maxDepth+1 {
		r.problems = append(r.problems, r.messageAtCursor(fmt.Sprintf("nested deeper than %d levels", maxDepth)))
	}
	token, _ := r.dec.Token()
	switch token {
	case json.Delim('{'):
		value = r.readObject(depth + 1)
	case json.Delim('['):
		array := []any{}
		for r.dec.More() {
			array = append(array, r.readValue(depth+1))
		}
		value = array
	default:
		// Nothing may compute with an exponent before this.
		if n, ok := token.(json.Number); ok && math.IsInf(toFloat(n), 0) {
			r.problems = append(r.problems, r.messageAtCursor("a number is out of range"))
		}
		return token
	}
	_, _ = r.dec.Token() // the closing bracket
	return value
}

func (r *treeReader) readObject(depth int) map[string]any {
	object := make(map[string]any)
	for r.dec.More() {
		token, _ := r.dec.Token()
		key := stripUnsetVariables(valueOr(token, ""))
		if _, twice := object[key]; twice {
			r.tolerated = append(r.tolerated, r.messageAtCursor(fmt.Sprintf("key %q stands twice in one object", key))+"; the last one counts")
		}
		object[key] = r.readValue(depth)
	}
	return object
}

// messageAtCursor says what is wrong with what was read last.
func (r *treeReader) messageAtCursor(problem string) string {
	return r.malformedMessage(max(0, int(r.dec.InputOffset())-1), problem)
}

func toFloat(n json.Number) float64 {
	f, _ := n.Float64()
	return f
}
