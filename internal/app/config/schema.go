package config

import (
	"bytes"
	_ "embed" // the schema
	"encoding/json"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

//go:embed schema.json
var schemaJSON []byte

// Schema returns the JSON Schema (draft 2020-12) of the section, for editors.
func Schema() []byte { return bytes.Clone(schemaJSON) }

// schemaProperty is what the schema says of a key: its type and bounds, and what becomes a
// message, a default, redaction or documentation.
type schemaProperty struct {
	Type        any                        `json:"type"`
	Enum        []string                   `json:"enum"`
	Minimum     *json.Number               `json:"minimum"`
	Maximum     *json.Number               `json:"maximum"`
	Default     any                        `json:"default"`
	Description string                     `json:"description"`
	Secret      bool                       `json:"writeOnly"`
	Ref         string                     `json:"$ref"`
	Properties  map[string]*schemaProperty `json:"properties"`
	Required    []string                   `json:"required"`
	Items       *schemaProperty            `json:"items"`
	Additional  json.RawMessage            `json:"additionalProperties"`
	Allowed     string                     `json:"x-allowed"`
	DefaultText string                     `json:"x-default"`
	Sidecar     bool                       `json:"x-sidecar"`
	URL         bool                       `json:"x-url"` // of which the query is not shown
	Defs        map[string]*schemaProperty `json:"$defs"`

	Pattern                                                 string
	MinLength, MaxLength, MinItems, MaxItems, MaxProperties int // 0 for none
}

// The keys of a section and of a server. Nothing changes them.
var (
	sectionSchema = readSchema()
	serverSchema  = sectionSchema.Properties["Servers"].Items
)

func readSchema() (root *schemaProperty) {
	dec := json.NewDecoder(bytes.NewReader(schemaJSON))
	dec.UseNumber()
	if err := dec.Decode(&root); err != nil {
		panic(err) // no test of this package runs with such a file
	}
	root.resolveRefs(root.Defs)
	return root
}

// resolveRefs replaces references to $defs by what they refer to.
func (p *schemaProperty) resolveRefs(defs map[string]*schemaProperty) {
	if p.Ref != "" {
		*p = *defs[strings.TrimPrefix(p.Ref, "#/$defs/")]
	}
	if p.Items != nil {
		p.Items.resolveRefs(defs)
	}
	for _, child := range p.Properties {
		child.resolveRefs(defs)
	}
}

// child returns the schema of a key of an object, or nil if there is none: its own,
// or that of all values where keys are free.
func (p *schemaProperty) child(key string) *schemaProperty {
	if child, ok := p.Properties[key]; ok {
		return child
	}
	var values schemaProperty
	if len(p.Additional) == 0 || json.Unmarshal(p.Additional, &values) != nil {
		return nil // no such keyword, or false
	}
	return &values
}

// describeAllowed says in words which values the property takes.
func (p *schemaProperty) describeAllowed() string {
	kind := map[string]string{"integer": "an integer", "number": "a number", "string": "a string", "object": "an object", "array": "an array"}[valueOr(p.Type, "")]
	switch {
	case p.Allowed != "":
		return p.Allowed
	case len(p.Enum) > 0:
		return quoteAll(p.Enum)
	case p.allowsType("boolean"):
		return "true or false"
	case p.Minimum != nil && p.Maximum != nil:
		return fmt.Sprintf("%s from %s to %s", kind, *p.Minimum, *p.Maximum)
	}
	return kind
}

func quoteAll(words []string) string {
	quoted := make([]string, len(words))
	for i, w := range words {
		quoted[i] = strconv.Quote(w)
	}
	return strings.Join(quoted, ", ")
}

// describeValue renders a found value for a message, briefly and without secrets.
func (p *schemaProperty) describeValue(value any) string {
	switch v := value.(type) {
	case map[string]any:
		return "an object"
	case []any:
		return "an array"
	case nil:
		return "null"
	case string:
		if p.Secret && v != "" {
			return "a string that is not shown"
		}
		return quoteTruncated(v)
	}
	if p.Secret {
		return "a value that is not shown"
	}
	return fmt.Sprint(value)
}

// quoteTruncated quotes a string and cuts it to what fits into a log line.
func quoteTruncated(s string) string {
	const longest = 100
	if runes := []rune(s); len(runes) > longest {
		return strconv.Quote(string(runes[:longest])) + "..."
	}
	return strconv.Quote(s)
}

// allowsType reports whether a type is the property's, or one of them.
func (p *schemaProperty) allowsType(kind string) bool {
	kinds, _ := p.Type.([]any)
	return p.Type == kind || slices.Contains(kinds, any(kind))
}

// acceptsValue reports whether a value has the type and keeps the bounds, by the keywords that the
// schema uses.
func (p *schemaProperty) acceptsValue(value any) bool {
	switch v := value.(type) {
	case bool:
		return p.allowsType("boolean")
	case string:
		return p.allowsType("string") && (len(p.Enum) == 0 || slices.Contains(p.Enum, v)) &&
			withinBounds(utf8.RuneCountInString(v), p.MinLength, p.MaxLength) && (p.Pattern == "" || regexp.MustCompile(p.Pattern).MatchString(v))
	case []any:
		return p.allowsType("array") && withinBounds(len(v), p.MinItems, p.MaxItems)
	case map[string]any:
		return p.allowsType("object") && withinBounds(len(v), 0, p.MaxProperties)
	case json.Number:
		f := toFloat(v)
		return (p.allowsType("number") || p.allowsType("integer") && f == math.Trunc(f)) &&
			(p.Minimum == nil || f >= toFloat(*p.Minimum)) && (p.Maximum == nil || f <= toFloat(*p.Maximum))
	}
	return false
}

// withinBounds reports whether n keeps its bounds; there is no upper one when most is 0.
func withinBounds(n, minimum, maximum int) bool {
	return n >= minimum && (maximum == 0 || n <= maximum)
}
