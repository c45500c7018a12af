// Package canary searches logs, responses and stores for planted secrets, both in plain text and in
// the encodings that software commonly applies. The chaos suites use it to check that no secret
// leaks:
//
//	go test ./chaos -run Canaries
package canary

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"maps"
	"net/url"
	"slices"
	"strings"
)

// Secrets maps a description of each secret to its value.
type Secrets map[string]string

// Sinks maps the name of each output that must not contain a secret to its content.
type Sinks map[string][]byte

// encodedForms returns the forms in which a secret could appear: as it is, URL-encoded, in
// hexadecimal, and in base64 at each possible offset within a longer text (such as Basic
// credentials).
func encodedForms(secret string) [][]byte {
	all := []string{secret, url.QueryEscape(secret), hex.EncodeToString([]byte(secret)), strings.ToUpper(hex.EncodeToString([]byte(secret)))}
	for offset, skip := range []int{0, 2, 3} { // skip the characters that also depend on the preceding bytes
		for _, enc := range []*base64.Encoding{base64.RawStdEncoding, base64.RawURLEncoding} {
			text := enc.EncodeToString(append(make([]byte, offset), secret...))
			all = append(all, text[skip:(offset+len(secret))*8/6])
		}
	}
	if raw, err := base64.StdEncoding.DecodeString(secret); err == nil && len(raw) >= 16 {
		all = append(all, string(raw), hex.EncodeToString(raw))
	}
	slices.Sort(all)
	out := make([][]byte, 0, len(all))
	for _, text := range slices.Compact(all) {
		out = append(out, []byte(text))
	}
	return out
}

// Leaks returns a description of each secret found in each sink.
func (s Sinks) Leaks(c Secrets) (found []string) {
	for _, secretName := range slices.Sorted(maps.Keys(c)) {
		for _, sinkName := range slices.Sorted(maps.Keys(s)) {
			if slices.ContainsFunc(encodedForms(c[secretName]), func(text []byte) bool { return bytes.Contains(s[sinkName], text) }) {
				found = append(found, secretName+" in "+sinkName)
			}
		}
	}
	return found
}
