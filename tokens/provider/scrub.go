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
	// scrubWindow is how much of a text is looked at. What stands behind it is
	// dropped.
	scrubWindow = 16 << 10
	// scrubTail is dropped as well where a text goes on behind the window: a secret
	// that begins there could not be recognised any more.
	scrubTail = 512
	// gramSize is the shortest piece of a secret that is cut out, in bytes. Shorter
	// ones are in ordinary words, and so is what a secret of less than minEncoded
	// becomes in base64.
	gramSize, minEncoded = 8, 4
)

// Scrubber cuts what was sent out of what came back: an error page, a description or a
// challenge may repeat a secret. It knows the pieces of a secret, down to eight bytes, as
// they are, in base64 and in hexadecimal. What is no plain text is cut out unseen, since
// it may hold anything: escapes, lists of bytes, text in base64 or hexadecimal, and JWTs.
//
// The zero Scrubber knows no secret. A Scrubber holds hashes and no secret.
type Scrubber struct {
	seed    maphash.Seed
	grams   map[int]map[uint64]struct{} // by length: the hashes of all pieces of that length
	hideAll bool                        // a secret is nothing but what stands between characters
}

// NewScrubber returns a Scrubber for what was sent. Empty strings are left out.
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
			if len(t) >= gramSize { // which may stand behind others, such as the client id
				s.addSecret(base64.RawStdEncoding.EncodeToString([]byte("?" + t))[2:])
				s.addSecret(base64.RawStdEncoding.EncodeToString([]byte("??" + t))[3:])
			}
		}
	}
	return s
}

// misreadAsLatin1 is UTF-8 taken for Latin-1.
func misreadAsLatin1(text string) string {
	var b strings.Builder
	for i := range len(text) {
		b.WriteRune(rune(text[i]))
	}
	return b.String()
}

// encodeUTF16 is a text in UTF-16, as .NET packs it.
func encodeUTF16(text string) string {
	b, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(text))) // has no length that it refuses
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

// forEachGram calls see with the hash of each piece of a length, and where it begins.
func (s *Scrubber) forEachGram(text string, size int, visit func(i int, hash uint64)) {
	text = strings.Map(lowerSameWidth, text)
	for i := range len(text) - size + 1 {
		visit(i, maphash.String(s.seed, text[i:i+size]))
	}
}

// lowerSameWidth keeps the length, so that places stay what they are.
func lowerSameWidth(r rune) rune {
	if l := unicode.ToLower(r); utf8.RuneLen(l) == utf8.RuneLen(r) {
		return l
	}
	return r
}

// stripSeparators returns text without what encoders put between characters or write in place
// of others, and where each byte's character stands.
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

// What is no plain text. Each pattern is read along a text once.
var (
	// jwtLike is what begins as a JSON object does in base64, and goes on as a JWT.
	jwtLike = regexp.MustCompile(`eyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]*)*`)
	// escapedWord is a word with an escape of URLs, JSON, C, HTML or quoted-printable.
	escapedWord = regexp.MustCompile(`(?i)[^ "/]*(?:%u?[0-9a-f]{2}|\\(?:u[0-9a-f{]|x[0-9a-f]|[0-7])|&#?[0-9a-z]+;|\b0x[0-9a-f]{2}\b|=3d|(?:=[0-9a-f]{2}){2})[^ "/]*`)
	// byteList is four bytes or more as programs print them.
	byteList = regexp.MustCompile(`\b(?:[0-9]{1,3}(?:[ ,]|\\+[nr])+){3,}[0-9]{1,3}\b|(?:[0-9A-Fa-f]{2}(?:[ :-]|\\+[nr])+){8,}`)
	// hexText and base64Text are ASCII in these encodings, in the essence of what is read:
	// the upper bits of its bytes tell it from ids and words. Of base64 less will do where
	// there is no control character.
	hexText    = regexp.MustCompile(`(?:[2-7][0-9A-Fa-f]){16,}`)
	base64Text = regexp.MustCompile(`(?:[I-Za-f][C-HS-Xi-ny-z0-3][ABEFIJMNQRUVYZcdghklopstwx014589][A-Za-z0-9]){4,}` +
		`|(?:[A-Za-f][A-HQ-Xg-nw-z0-3][ABEFIJMNQRUVYZcdghklopstwx014589][A-Za-z0-9]){6,}`)
	// opaqueRun is longer than ids are.
	opaqueRun = regexp.MustCompile(`[A-Za-z0-9+_-]{40,}`)
)

// Clean returns at most limit characters of text in one line: without what was
// sent, without control characters, and with an ellipsis where something is
// missing at its end.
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
	s.findSecretGrams(stripped, func(int, int) { text = "" }) // it cannot be cleaned
	if s.hideAll {
		return ""
	}
	return truncateText(text, limit, truncated)
}

// findSensitive calls hide with each stretch of text that must not be shown.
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

// skipPlainWords leaves out what has letters of one case, as base64 has not, unless it is
// longer than a hash in hexadecimal.
func skipPlainWords(text string, visit func(from, to int)) func(from, to int) {
	return func(from, to int) {
		if word := text[from:to]; len(word) > 64 && strings.ContainsAny(word, "0123456789") ||
			strings.ToLower(word) != word && strings.ToUpper(word) != word {
			visit(from, to)
		}
	}
}

// findSecretGrams calls see with each piece of a secret in the essence of a text.
func (s *Scrubber) findSecretGrams(stripped string, visit func(from, to int)) {
	for size, grams := range s.grams {
		s.forEachGram(stripped, size, func(i int, hash uint64) {
			if _, known := grams[hash]; known {
				visit(i, i+size)
			}
		})
	}
}

// redactHidden returns text with each hidden stretch as one "[redacted]". What is between two
// of them and too short to be recognised is taken for a part of them.
func redactHidden(text string, hidden []bool) string {
	var b strings.Builder
	next := 0 // where what is not written yet begins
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

// toPrintableLine puts text into one line of what can be seen: a terminal obeys control
// characters, and a log reads line ends.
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

// truncateText returns at most limit characters of text.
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
