package provider

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/maphash"
	"io"
	"net/url"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"orthanc-oauth/internal/secret"
)

const (
	// scrubWindow is how much of a text is inspected. The rest is dropped.
	scrubWindow = 16 << 10
	// scrubTail is how much more is dropped from a text that exceeds the window, because a secret
	// that starts there and is cut off could not be recognized.
	scrubTail = 512
	// gramSize is the length in bytes of the shortest fragment (n-gram) of a secret that is
	// removed. minEncoded is the length of the shortest secret whose encoded forms are removed too.
	// Below these lengths, a match would often be an ordinary word.
	gramSize, minEncoded = 8, 4
)

// Scrubber removes the secrets of a request from the text of a response, since an error page, a
// description or a challenge may echo them. It recognizes fragments of a secret down to eight
// bytes, in plain form, base64 and hexadecimal. It also removes everything that is not plain text,
// which could hide anything: escape sequences, lists of bytes, text in base64 or hexadecimal, and
// JWTs.
//
// The zero Scrubber knows no secret. A Scrubber stores only hashes, not the secrets themselves.
type Scrubber struct {
	seed    maphash.Seed
	grams   map[int]map[uint64]struct{} // hashes of the secrets' fragments, by fragment length
	hideAll bool                        // a secret consists only of separators and cannot be found, so no text is safe
}

// NewScrubber returns a Scrubber for the given secrets. Empty strings are ignored.
func NewScrubber(sent ...string) *Scrubber {
	s := &Scrubber{seed: maphash.MakeSeed(), grams: make(map[int]map[uint64]struct{})}
	for _, text := range sent {
		s.addSecret(text)
		if len(text) < minEncoded {
			continue
		}
		for _, t := range []string{text, url.QueryEscape(text), misreadAsLatin1(text), encodeUTF16(text)} {
			s.addSecret(t)
			s.addSecret(hex.EncodeToString([]byte(t)))
			s.addSecret(base64.RawStdEncoding.EncodeToString([]byte(t)))
			if len(t) >= gramSize { // other text, such as the client ID, may shift the base64 alignment
				s.addSecret(base64.RawStdEncoding.EncodeToString([]byte("?" + t))[2:])
				s.addSecret(base64.RawStdEncoding.EncodeToString([]byte("??" + t))[3:])
			}
		}
	}
	return s
}

// misreadAsLatin1 returns the result of decoding UTF-8 text as Latin-1.
func misreadAsLatin1(text string) string {
	var b strings.Builder
	for i := range len(text) {
		b.WriteRune(rune(text[i]))
	}
	return b.String()
}

// encodeUTF16 returns text in little-endian UTF-16, as .NET encodes it.
func encodeUTF16(text string) string {
	b, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(text))) // cannot fail for a []uint16
	return string(b)
}

func (s *Scrubber) addSecret(text string) {
	text = toPrintableLine(text)
	stripped, _ := stripSeparators(text)
	size := min(gramSize, len(stripped))
	if size == 0 {
		s.hideAll = s.hideAll || text != ""
		return
	}
	if s.grams[size] == nil {
		s.grams[size] = make(map[uint64]struct{})
	}
	s.forEachGram(stripped, size, func(_ int, hash uint64) { s.grams[size][hash] = struct{}{} })
}

// forEachGram calls visit with the offset and the case-insensitive hash of each fragment of the
// given size.
func (s *Scrubber) forEachGram(text string, size int, visit func(i int, hash uint64)) {
	text = strings.Map(lowerSameWidth, text)
	for i := range len(text) - size + 1 {
		visit(i, maphash.String(s.seed, text[i:i+size]))
	}
}

// lowerSameWidth lowercases r unless that changes its length in UTF-8, so that offsets stay valid.
func lowerSameWidth(r rune) rune {
	if l := unicode.ToLower(r); utf8.RuneLen(l) == utf8.RuneLen(r) {
		return l
	}
	return r
}

// stripSeparators removes the characters that encoders insert or substitute for others. It also
// returns, for each remaining byte, the offset of its character in text.
func stripSeparators(text string) (string, []int) {
	var b strings.Builder
	at := make([]int, 0, len(text))
	before := ' '
	for i, r := range text {
		lineEnd := before == '\\' && (r == 'n' || r == 'r')
		before = r
		if lineEnd || strings.ContainsRune(" \\+/-_=,:[]", r) {
			continue
		}
		for range utf8.RuneLen(r) {
			at = append(at, i)
		}
		b.WriteRune(r)
	}
	return b.String(), at
}

// Patterns for content that is not plain text. Each runs in one pass over a text.
var (
	// jwtLike matches a base64-encoded JSON object followed by the other parts of a JWT.
	jwtLike = regexp.MustCompile(`eyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]*)*`)
	// escapedWord matches a word with an escape sequence of URLs, JSON, C, HTML or
	// quoted-printable.
	escapedWord = regexp.MustCompile(`(?i)[^ "/]*(?:%u?[0-9a-f]{2}|\\(?:u[0-9a-f{]|x[0-9a-f]|[0-7])|&#?[0-9a-z]+;|\b0x[0-9a-f]{2}\b|=3d|(?:=[0-9a-f]{2}){2})[^ "/]*`)
	// byteList matches four or more bytes as programs print them.
	byteList = regexp.MustCompile(`\b(?:[0-9]{1,3}(?:[ ,]|\\+[nr])+){3,}[0-9]{1,3}\b|(?:[0-9A-Fa-f]{2}(?:[ :-]|\\+[nr])+){8,}`)
	// hexText and base64Text match ASCII text that is encoded in hexadecimal or base64, after
	// stripSeparators. ASCII bytes have their high bit clear, which allows only certain characters
	// in each position and so tells encoded text from IDs and words. base64Text needs 16 characters
	// if they encode no control character, and otherwise 24.
	hexText    = regexp.MustCompile(`(?:[2-7][0-9A-Fa-f]){16,}`)
	base64Text = regexp.MustCompile(`(?:[I-Za-f][C-HS-Xi-ny-z0-3][ABEFIJMNQRUVYZcdghklopstwx014589][A-Za-z0-9]){4,}` +
		`|(?:[A-Za-f][A-HQ-Xg-nw-z0-3][ABEFIJMNQRUVYZcdghklopstwx014589][A-Za-z0-9]){6,}`)
	// opaqueRun matches a run of characters that is longer than any ID.
	opaqueRun = regexp.MustCompile(`[A-Za-z0-9+_-]{40,}`)
)

// Clean returns text as one line of at most limit characters, without secrets and control
// characters. An ellipsis marks a truncated result.
func (s *Scrubber) Clean(text string, limit int) string {
	if s == nil {
		s = new(Scrubber)
	}
	truncated := len(text) > scrubWindow
	text = toPrintableLine(text[:min(len(text), scrubWindow)])
	hidden := make([]bool, len(text))
	s.findSensitive(text, func(from, to int) {
		for i := from; i < to; i++ {
			hidden[i] = true
		}
	})
	if truncated {
		text = strings.ToValidUTF8(text[:max(0, len(text)-scrubTail)], "")
	}
	text = redactHidden(text, hidden)
	stripped, _ := stripSeparators(text)
	s.findSecretGrams(stripped, func(int, int) { text = "" }) // if a fragment is still there, drop the whole text
	if s.hideAll {
		return ""
	}
	return truncateText(text, limit, truncated)
}

// findSensitive calls hide with each range of text that must not be shown.
func (s *Scrubber) findSensitive(text string, hide func(from, to int)) {
	forEachMatch(jwtLike, text, hide)
	if len(s.grams) == 0 {
		return
	}
	forEachMatch(escapedWord, text, hide)
	forEachMatch(byteList, text, hide)
	forEachMatch(opaqueRun, text, skipPlainWords(text, hide))
	stripped, at := stripSeparators(text)
	hideStripped := func(from, to int) {
		_, last := utf8.DecodeRuneInString(text[at[to-1]:])
		hide(at[from], at[to-1]+last)
	}
	forEachMatch(hexText, stripped, hideStripped)
	forEachMatch(base64Text, stripped, skipPlainWords(stripped, hideStripped))
	s.findSecretGrams(stripped, hideStripped)
}

func forEachMatch(pattern *regexp.Regexp, text string, visit func(from, to int)) {
	for _, at := range pattern.FindAllStringIndex(text, -1) {
		visit(at[0], at[1])
	}
}

// skipPlainWords wraps visit so that it ignores matches whose letters all have the same case, which
// is unlikely in base64. A match that has digits and is longer than a hexadecimal hash is never
// ignored.
func skipPlainWords(text string, visit func(from, to int)) func(from, to int) {
	return func(from, to int) {
		if word := text[from:to]; len(word) > 64 && strings.ContainsAny(word, "0123456789") ||
			strings.ToLower(word) != word && strings.ToUpper(word) != word {
			visit(from, to)
		}
	}
}

// findSecretGrams calls visit with the range of each fragment of a secret in a text without
// separators.
func (s *Scrubber) findSecretGrams(stripped string, visit func(from, to int)) {
	for size, grams := range s.grams {
		s.forEachGram(stripped, size, func(i int, hash uint64) {
			if _, known := grams[hash]; known {
				visit(i, i+size)
			}
		})
	}
}

// redactHidden replaces each hidden range of text with "[redacted]". It merges ranges whose gap is
// too short to be recognized as part of a secret.
func redactHidden(text string, hidden []bool) string {
	var b strings.Builder
	next := 0 // start of the text that has not been written yet
	for i := 0; i < len(text); i++ {
		if !hidden[i] {
			continue
		}
		if next == 0 || len(strings.TrimSpace(text[next:i])) >= gramSize {
			b.WriteString(text[next:i] + secret.Redacted)
		}
		for i < len(text) && hidden[i] {
			i++
		}
		next = i
	}
	return b.String() + text[next:]
}

// toPrintableLine reduces text to one line of printable characters, because terminals interpret
// control characters and logs are split at line ends.
func toPrintableLine(text string) string {
	var b strings.Builder
	gap := false
	for _, r := range text {
		if r == utf8.RuneError || r == ' ' || !unicode.IsPrint(r) {
			gap = true
			continue
		}
		if gap && b.Len() > 0 {
			b.WriteByte(' ')
		}
		gap = false
		b.WriteRune(r)
	}
	return b.String()
}

// truncateText returns at most limit characters of text. It ends with an ellipsis if the text is
// too long or was already truncated.
func truncateText(text string, limit int, truncated bool) string {
	n := utf8.RuneCountInString(text)
	if n <= limit && !truncated {
		return text
	}
	runes := []rune(text)
	return string(runes[:min(n, max(0, limit-1))]) + "…"
}

// String implements fmt.Stringer.
func (s *Scrubber) String() string { return secret.Redacted }

// Format implements fmt.Formatter for every verb.
func (s *Scrubber) Format(f fmt.State, _ rune) {
	io.WriteString(f, s.String()) //nolint:errcheck // fmt.State reports no errors
}
