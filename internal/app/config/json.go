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
	// maxFileBytes limits the size of a configuration file. A whole orthanc.json with thousands of
	// modalities stays below 1 MiB.
	maxFileBytes = 8 << 20
	// maxDepth limits nesting, and therefore recursion, as Orthanc's parser does. Real files have 6
	// levels.
	maxDepth = 1000
	// byteOrderMark is the prefix that editors on Windows add to UTF-8 files.
	byteOrderMark = "\ufeff"
)

// parsedJSON is a parsed file, with messages about its mistakes: those that Orthanc's parser
// silently tolerates, and those that only older versions of Orthanc tolerate.
type parsedJSON struct {
	tree                       any
	tolerated, rejectedByNewer []string
}

// readJSON parses the JSON dialect that Orthanc accepts. Beyond RFC 8259, it allows comments,
// trailing commas, control characters in strings, numbers such as "+60", "060" and "60.", invalid
// UTF-8, duplicate keys (the last one wins), and arbitrary text after the top-level value. If
// opts.Expand is set, variables are substituted first.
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

// checkSyntax cuts off any text after the top-level value, and returns other syntax errors with
// their line and column. It runs before the tree is built, because encoding/json reports a reliable
// offset only from Unmarshal.
func (r *treeReader) checkSyntax(opts Options) error {
	var whole json.RawMessage
	err := json.Unmarshal(r.current, &whole)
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
	r.tolerated = append(r.tolerated, problem+"; all from there on is not read")
	r.current = r.current[:at]
	return nil
}

// explainSyntaxError rewords a syntax error for the person who edits the file. It also names the
// whole offending character: encoding/json names only its first byte, so that “ appears as â.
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

// readValue reads the next value. The syntax has already been checked.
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
		// Reject a huge exponent here, before other code computes with the number.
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

// messageAtCursor formats a problem with the line and column of the token that was read last.
func (r *treeReader) messageAtCursor(problem string) string {
	return r.malformedMessage(max(0, int(r.dec.InputOffset())-1), problem)
}

func toFloat(n json.Number) float64 {
	f, _ := n.Float64()
	return f
}
