package setup

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"orthanc-oauth/internal/util/orthancjson"
)

// This file edits JSON text in place, so that comments, order and layout survive.

var errMalformedJSON = errors.New("the file is not a valid JSON object (\"orthanc-oauth check FILE\" shows where the mistake is)")

// jsonValue is a value and its position in the text.
type jsonValue struct {
	key        string // set if the value is a member of an object
	keyStart   int    // equals start if the value has no key
	start, end int
	comma      int // position of the comma that follows the value, or 0
	isObject   bool
	isArray    bool
	children   []*jsonValue
}

// member returns the member of an object with the given key, or nil. Like the configuration parser,
// it ignores case and prefers the last of duplicate keys. The receiver may be nil.
func (v *jsonValue) member(key string) *jsonValue {
	if v == nil || !v.isObject {
		return nil
	}
	for _, child := range slices.Backward(v.children) {
		if strings.EqualFold(child.key, key) {
			return child
		}
	}
	return nil
}

// jsonParser finds the positions of the values in a text.
type jsonParser struct {
	text   []byte
	offset int // the end of the last token that was consumed
}

// parseJSONObject parses the object at the start of text. Like Orthanc, it ignores what follows.
func parseJSONObject(text string) (*jsonValue, error) {
	p := jsonParser{text: []byte(text)}
	root, err := p.parseValue(0)
	if err == nil && !root.isObject {
		return nil, errMalformedJSON
	}
	return root, err
}

// peek skips spaces and comments, and returns the next token. It returns false at the end of the
// text.
func (p *jsonParser) peek() (token orthancjson.Token, ok bool) {
	for ; p.offset < len(p.text); p.offset = token.End {
		token = orthancjson.TokenAt(p.text, p.offset)
		if token.Kind != orthancjson.Space && token.Kind != orthancjson.Comment {
			return token, true
		}
	}
	return token, false
}

// accept consumes the next token if it is the given punctuation, and returns its position.
func (p *jsonParser) accept(punctuation byte) (position int, ok bool) {
	token, ok := p.peek()
	if !ok || p.text[token.Start] != punctuation {
		return 0, false
	}
	p.offset = token.End
	return token.Start, true
}

func (p *jsonParser) parseValue(depth int) (*jsonValue, error) {
	token, ok := p.peek()
	switch {
	case !ok:
		return nil, errMalformedJSON
	case depth > orthancjson.MaxDepth:
		return nil, orthancjson.ErrTooDeep
	}
	p.offset = token.End
	first := p.text[token.Start]
	v := &jsonValue{keyStart: token.Start, start: token.Start, isObject: first == '{', isArray: first == '['}
	var err error
	switch {
	case v.isObject:
		err = p.parseChildren(v, '}', depth)
	case v.isArray:
		err = p.parseChildren(v, ']', depth)
	case token.Kind != orthancjson.String:
		p.offset = token.Start
		err = p.skipUnquotedValue()
	}
	v.end = p.offset
	return v, err
}

// skipUnquotedValue consumes adjacent tokens that form one value, such as true or 80${SUFFIX}.
func (p *jsonParser) skipUnquotedValue() error {
	start := p.offset
	for p.offset < len(p.text) {
		token := orthancjson.TokenAt(p.text, p.offset)
		isLetter := token.Kind == orthancjson.Other && p.text[token.Start] != '/'
		if !isLetter && token.Kind != orthancjson.Number && token.Kind != orthancjson.Variable {
			break
		}
		p.offset = token.End
	}
	if p.offset == start {
		return errMalformedJSON
	}
	return nil
}

func (p *jsonParser) parseChildren(parent *jsonValue, closing byte, depth int) error {
	for expectsChild := true; ; {
		if _, closed := p.accept(closing); closed {
			return nil
		}
		if !expectsChild {
			return errMalformedJSON
		}
		parseChild := p.parseValue
		if parent.isObject {
			parseChild = p.parseMember
		}
		child, err := parseChild(depth + 1)
		if err != nil {
			return err
		}
		child.comma, expectsChild = p.accept(',')
		parent.children = append(parent.children, child)
	}
}

// parseMember parses a key, a colon and a value.
func (p *jsonParser) parseMember(depth int) (*jsonValue, error) {
	key, ok := p.peek()
	if !ok || key.Kind != orthancjson.String {
		return nil, errMalformedJSON
	}
	p.offset = key.End
	if _, ok := p.accept(':'); !ok {
		return nil, errMalformedJSON
	}
	value, err := p.parseValue(depth)
	if err != nil {
		return nil, err
	}
	value.keyStart = key.Start
	_ = json.Unmarshal(p.text[key.Start:key.End], &value.key) // A key with an invalid escape stays empty.
	return value, nil
}

// stringAt returns the string that v denotes in text, or "" if v is nil or not a string.
func stringAt(text string, v *jsonValue) (decoded string) {
	if v != nil {
		_ = json.Unmarshal([]byte(text[v.start:v.end]), &decoded) // a value that is not a string leaves decoded empty
	}
	return decoded
}

// indentationAt returns the blanks that start the line of position.
func indentationAt(text string, position int) string {
	line := text[strings.LastIndexByte(text[:position], '\n')+1 : position]
	return line[:len(line)-len(strings.TrimLeft(line, " \t"))]
}

// lineEnding returns the line ending that text uses.
func lineEnding(text string) string {
	if strings.Contains(text, "\r\n") {
		return "\r\n"
	}
	return "\n"
}

// encodeJSON formats value for insertion into text, at a line with the given indentation. It uses
// the same line ending as text.
func encodeJSON(text string, value any, indentation string) string {
	var b strings.Builder
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent(indentation, "  ")
	_ = encoder.Encode(value) //nolint:errchkjson // settings hold only strings, booleans, lists and maps
	return strings.ReplaceAll(strings.TrimSpace(b.String()), "\n", lineEnding(text))
}

// setMember returns text with the member key of object set to value.
func setMember(text string, object *jsonValue, key string, value any) string {
	old := object.member(key)
	if old == nil {
		return appendChild(text, object, key, value)
	}
	return text[:old.start] + encodeJSON(text, value, indentationAt(text, old.keyStart)) + text[old.end:]
}

// appendChild returns text with value added at the end of an object or array. It only inserts
// characters. The key is ignored for an array.
func appendChild(text string, parent *jsonValue, key string, value any) string {
	outer := indentationAt(text, parent.keyStart)
	inner := outer + "  "
	// The new child follows any comments, so that they stay with the values that they describe.
	position := len(strings.TrimRight(text[:parent.end-1], " \t\r\n"))
	before, after := text[:position], text[position:]
	if n := len(parent.children); n > 0 {
		last := parent.children[n-1]
		if strings.Contains(text[parent.start:last.keyStart], "\n") {
			inner = indentationAt(text, last.keyStart)
		}
		if last.comma == 0 {
			before = before[:last.end] + "," + before[last.end:]
		}
	}
	child := encodeJSON(text, value, inner)
	if parent.isObject {
		child = encodeJSON(text, key, "") + ": " + child
	}
	if after[0] == text[parent.end-1] {
		after = lineEnding(text) + outer + after
	}
	return before + lineEnding(text) + inner + child + after
}

// deleteMember returns text without the member key of object. Comments stay.
func deleteMember(text string, object *jsonValue, key string) string {
	old := object.member(key)
	if old == nil {
		return text
	}
	before, after := text[:old.keyStart], text[old.end:]
	if old.comma > 0 {
		after = text[old.end:old.comma] + text[old.comma+1:]
	} else if i := slices.Index(object.children, old); i > 0 {
		comma := object.children[i-1].comma
		before = before[:comma] + before[comma+1:]
	}
	if rest, endsLine := strings.CutPrefix(after, lineEnding(text)); endsLine && strings.HasSuffix(strings.TrimRight(before, " \t"), "\n") {
		before, after = strings.TrimRight(before, " \t"), rest // drop the line, which is now empty
	}
	return before + after
}
