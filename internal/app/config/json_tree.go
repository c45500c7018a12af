package config

import (
	"bytes"
	"encoding/json"
	"math"

	"orthanc-oauth/internal/util/orthancjson"
)

// treeReader builds a tree of map[string]any, []any, string, json.Number, bool and nil from valid
// JSON. It replaces json.Unmarshal, which does not report duplicate keys, and json.Decoder.Token,
// which allocates hundreds of bytes for each value.
type treeReader struct {
	sourceText
	tolerated messageList

	offset       int            // the next byte to read
	arrayLengths []int32        // the lengths of the arrays that have not been reached yet
	shortValues  map[string]any // the decoded values of short tokens, which equal tokens share
}

// readTree returns the tree of the current text, whose syntax must have been checked.
func (r *treeReader) readTree() any {
	r.arrayLengths, r.shortValues = countArrayElements(r.current), map[string]any{}
	return r.readValue(0)
}

// countArrayElements returns the length of each array in valid JSON, in the order in which the
// arrays begin; an empty array counts as one element. Allocating each array at its final size
// avoids copies that would more than double the memory for a long array.
func countArrayElements(text []byte) (lengths []int32) {
	const object = -1
	var open []int // for each open bracket, the array's index in lengths, or object
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			i = orthancjson.TokenAt(text, i).End - 1
		case '[':
			open, lengths = append(open, len(lengths)), append(lengths, 1)
		case '{':
			open = append(open, object)
		case ']', '}':
			open = open[:len(open)-1]
		case ',':
			if inner := open[len(open)-1]; inner != object {
				lengths[inner]++
			}
		}
	}
	return lengths
}

// peek skips whitespace, commas and colons, and returns the first byte of the next token.
func (r *treeReader) peek() byte {
	for isSeparator(r.current[r.offset]) {
		r.offset++
	}
	return r.current[r.offset]
}

func isSeparator(b byte) bool { return b <= ' ' || b == ',' || b == ':' }

// consume reads the next token if it is the given bracket, and reports whether it did.
func (r *treeReader) consume(bracket byte) bool {
	if r.peek() != bracket {
		return false
	}
	r.offset++
	return true
}

func (r *treeReader) readValue(depth int) any {
	if depth == orthancjson.MaxDepth+1 {
		r.addMessageAt(&r.problems, r.offset-1, "%v", orthancjson.ErrTooDeep)
	}
	switch {
	case r.consume('{'):
		return r.readObject(depth + 1)
	case r.consume('['):
		return r.readArray(depth + 1)
	}
	value := r.readScalar()
	// Reject a huge exponent here, before other code computes with the number.
	if n, ok := value.(json.Number); ok && math.IsInf(toFloat(n), 0) {
		r.addMessageAt(&r.problems, r.offset-1, "a number is out of range; correct it, or put it in quotes if it is an id")
	}
	return value
}

func (r *treeReader) readArray(depth int) []any {
	array := make([]any, 0, r.arrayLengths[0])
	r.arrayLengths = r.arrayLengths[1:]
	for !r.consume(']') {
		array = append(array, r.readValue(depth))
	}
	return array
}

func (r *treeReader) readObject(depth int) map[string]any {
	object := make(map[string]any)
	for !r.consume('}') {
		key := stripUnsetVariables(valueOr(r.readScalar(), ""))
		if _, twice := object[key]; twice {
			r.addMessageAt(&r.tolerated, r.offset-1, "key %v appears twice in the same object; Orthanc uses the last one, so remove the other", quotedKey(key))
		}
		object[key] = r.readValue(depth)
	}
	return object
}

// quotedKey is a key that quotes itself when it is formatted. This saves the work for messages
// that are only counted.
type quotedKey string

// String implements fmt.Stringer.
func (q quotedKey) String() string { return quoteTruncated(hideValueInKey(string(q))) }

// readScalar reads a string, a number, a boolean or null. A file can hold millions of short values,
// so equal ones share their memory. The table for that stays small, because only a limited number
// of different tokens are this short.
func (r *treeReader) readScalar() any {
	const longestShared = 4
	isString, start := r.peek() == '"', r.offset
	if isString {
		r.offset = orthancjson.TokenAt(r.current, start).End
	}
	for !isString && r.offset < len(r.current) && !endsLiteral(r.current[r.offset]) {
		r.offset++
	}
	token := r.current[start:r.offset]
	if len(token) > longestShared {
		return decodeScalar(token)
	}
	value, known := r.shortValues[string(token)]
	if !known {
		value = decodeScalar(token)
		r.shortValues[string(token)] = value
	}
	return value
}

func endsLiteral(b byte) bool { return isSeparator(b) || b == ']' || b == '}' }

func decodeScalar(token []byte) any {
	switch first := token[0]; {
	case first == 'n':
		return nil
	case first == 't', first == 'f':
		return first == 't'
	case first != '"':
		return json.Number(token)
	case bytes.IndexByte(token, '\\') < 0:
		return string(token[1 : len(token)-1])
	}
	var text string
	_ = json.Unmarshal(token, &text) // the syntax has been checked
	return text
}

func toFloat(n json.Number) float64 {
	f, _ := n.Float64()
	return f
}
