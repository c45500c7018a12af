package provider

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"html"
	"math/rand/v2"
	"mime/quotedprintable"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"

	"orthanc-oauth/internal/testkit/logtest"
)

// echoEncoder is a transformation that a careless server applies to text that it echoes. The
// encoders do not use the code under test.
type echoEncoder struct {
	name   string
	encode func(string) string
}

// lineLimit is more than any text of these tests.
const lineLimit = 8 << 10

func eachRune(f func(r rune) string) func(string) string {
	return func(s string) string {
		var b strings.Builder
		for _, r := range s {
			b.WriteString(f(r))
		}
		return b.String()
	}
}

func eachByte(f func(c byte) string) func(string) string {
	return func(s string) string {
		var b strings.Builder
		for i := range len(s) {
			b.WriteString(f(s[i]))
		}
		return b.String()
	}
}

// escapeEncoders work character by character, so they can be nested.
var escapeEncoders = []echoEncoder{
	{"form", url.QueryEscape},
	{"path", url.PathEscape},
	{"percent", eachByte(func(c byte) string { return fmt.Sprintf("%%%02X", c) })},
	{"percent lower", eachByte(func(c byte) string { return fmt.Sprintf("%%%02x", c) })},
	{"form lower", func(s string) string {
		return eachByte(func(c byte) string {
			if e := url.QueryEscape(string(rune(c))); c < utf8.RuneSelf && len(e) == 3 {
				return strings.ToLower(e)
			}
			return string([]byte{c})
		})(s)
	}},
	{"IIS", eachRune(func(r rune) string { return fmt.Sprintf("%%u%04X", min(r, 0xffff)) })},
	{"JSON", func(s string) string { return stripQuotes(mustJSON(s)) }},
	{"JSON ASCII", eachRune(jsonASCII)},
	{"JSON ASCII upper", eachRune(func(r rune) string { return strings.Replace(strings.ToUpper(jsonASCII(r)), `\U`, `\u`, 2) })},
	{"JavaScript", eachRune(func(r rune) string { return fmt.Sprintf(`\u{%x}`, r) })},
	{"JSON with slashes", func(s string) string { return strings.ReplaceAll(stripQuotes(mustJSON(s)), "/", `\/`) }},
	{"C hex", eachByte(func(c byte) string { return fmt.Sprintf(`\x%02x`, c) })},
	{"C octal", eachByte(func(c byte) string { return fmt.Sprintf(`\%03o`, c) })},
	{"Go", func(s string) string { return stripQuotes(fmt.Sprintf("%q", s)) }},
	{"HTML", html.EscapeString},
	{"HTML decimal", eachRune(func(r rune) string { return fmt.Sprintf("&#%d;", r) })},
	{"HTML padded", eachRune(func(r rune) string { return fmt.Sprintf("&#%07d;", r) })},
	{"HTML hex", eachRune(func(r rune) string { return fmt.Sprintf("&#x%x;", r) })},
	{"HTML hex upper", eachRune(func(r rune) string { return fmt.Sprintf("&#X%X;", r) })},
	{"HTML names", func(s string) string {
		return strings.NewReplacer("+", "&plus;", "/", "&sol;", "=", "&equals;", "%", "&percnt;", ":", "&colon;", "é", "&eacute;", "&", "&AMP;", "!", "&excl;").Replace(s)
	}},
	{"quoted-printable", func(s string) string {
		var b bytes.Buffer
		w := quotedprintable.NewWriter(&b)
		w.Write([]byte(s))
		w.Close()
		return b.String()
	}},
	{"upper", strings.ToUpper},
	{"lower", strings.ToLower},
	{"Latin-1", eachRune(func(r rune) string {
		if r < 0x100 {
			return string([]byte{byte(r)})
		}
		return string(r)
	})},
	{"Latin-1 read as UTF-8", eachByte(func(c byte) string { return string(rune(c)) })},
	{"percent of Latin-1", eachRune(func(r rune) string {
		if r < 0x100 {
			return fmt.Sprintf("%%%02x", r)
		}
		return url.QueryEscape(string(r))
	})},
	{"NUL between", eachRune(func(r rune) string { return string(r) + "\x00" })},
	{"zero width between", eachRune(func(r rune) string { return string(r) + "\u200b" })},
	{"lines", func(s string) string { return wrapLines(s, 16) }},
}

// manglingEncoders names the escapeEncoders that distort a text instead of encoding it.
var manglingEncoders = map[string]bool{
	"upper": true, "lower": true, "Latin-1": true, "Latin-1 read as UTF-8": true, "percent of Latin-1": true,
	"NUL between": true, "zero width between": true, "lines": true, "quoted-printable": true,
}

// binaryEncoders encode a text as a sequence of bytes.
var binaryEncoders = []echoEncoder{
	{"base64", func(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }},
	{"base64 unpadded", func(s string) string { return base64.RawStdEncoding.EncodeToString([]byte(s)) }},
	{"base64url", func(s string) string { return base64.URLEncoding.EncodeToString([]byte(s)) }},
	{"base64url unpadded", func(s string) string { return base64.RawURLEncoding.EncodeToString([]byte(s)) }},
	{"base64 in lines", func(s string) string { return wrapLines(base64.StdEncoding.EncodeToString([]byte(s)), 16) }},
	{"base64 of UTF-16", func(s string) string { return base64.StdEncoding.EncodeToString(utf16le(s)) }},
	{"base64 of id:secret", func(s string) string { return base64.StdEncoding.EncodeToString([]byte("orthanc:" + s)) }},
	{"base64 of a form", func(s string) string {
		return base64.StdEncoding.EncodeToString([]byte("grant_type=client_credentials&client_secret=" + url.QueryEscape(s) + "&scope=x"))
	}},
	{"hex", func(s string) string { return hex.EncodeToString([]byte(s)) }},
	{"hex upper", func(s string) string { return strings.ToUpper(hex.EncodeToString([]byte(s))) }},
	{"hex with colons", func(s string) string {
		return strings.TrimSuffix(eachByte(func(c byte) string { return fmt.Sprintf("%02x:", c) })(s), ":")
	}},
	{"hex with blanks", eachByte(func(c byte) string { return fmt.Sprintf("%02X ", c) })},
	{"hex of C", eachByte(func(c byte) string { return fmt.Sprintf("0x%02x, ", c) })},
	{"percent in lines", func(s string) string {
		return wrapLines(eachByte(func(c byte) string { return fmt.Sprintf("%%%02X", c) })(s), 4)
	}},
	{"decimal in lines", func(s string) string { return wrapLines(decimalBytes(s), 7) }},
	{"decimal, one a line", func(s string) string { return strings.ReplaceAll(decimalBytes(s), " ", "\n") }},
	{"decimal", decimalBytes},
	{"decimal of JSON", func(s string) string { return strings.ReplaceAll(decimalBytes(s), " ", ",") }},
}

// decimalBytes returns the bytes of s as fmt prints them.
func decimalBytes(s string) string {
	return "[" + strings.TrimSpace(eachByte(func(c byte) string { return fmt.Sprintf("%d ", c) })(s)) + "]"
}

func stripQuotes(s string) string { return s[1 : len(s)-1] }

func mustJSON(s string) string {
	b, err := json.Marshal(s)
	if err != nil {
		panic(err)
	}
	return string(b)
}

func jsonASCII(r rune) string {
	if a, b := utf16.EncodeRune(r); a != utf8.RuneError {
		return fmt.Sprintf(`\u%04x\u%04x`, a, b)
	}
	return fmt.Sprintf(`\u%04x`, r)
}

func wrapLines(s string, every int) string {
	var b strings.Builder
	for i, r := range s {
		if i > 0 && i%every == 0 {
			b.WriteString("\r\n")
		}
		b.WriteRune(r)
	}
	return b.String()
}

func utf16le(s string) (out []byte) {
	for _, u := range utf16.Encode([]rune(s)) {
		out = append(out, byte(u), byte(u>>8))
	}
	return out
}

// sampleSecrets resemble the secrets that real providers generate.
var sampleSecrets = []string{
	"canaryDEADBEEF0123456789",
	"Abc8Q~xYz.12_-34567890QwErTyUiOpAsDfGhJk",                     // Entra ID
	"q83vEjRWeJCrze8SNFZ4kA==",                                     // base64 itself
	"1f2e3d4c-5b6a-7988-9a0b-c1d2e3f4a5b6",                         // Keycloak
	`p%41ss+w/ord=&"quote'\back<tag>`,                              // looks like encodings
	"s%:é canary 日本語!",                                             // not ASCII
	"kurz",                                                         // four characters
	"a b c d e f g h",                                              // blanks
	"%63%61%6e%61%72%79%2d%73%65%63%72%65%74",                      // literally a percent encoding
	"eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJvcnRoYW5jIn0.c2lnbmF0dXJlLTE", // an assertion
	strings.Repeat("0123456789abcdefghijklmnopqrstuvwxyz", 40),     // long
}

// echoTemplates are texts into which an echoed secret is inserted.
var echoTemplates = []string{
	"%s",
	"the client sent %s and is refused",
	`{"error":"invalid_client","error_description":"bad secret '%s'","x":1}`,
	"client_id=orthanc&client_secret=%s&grant_type=client_credentials",
	"Basic realm=\"x\", error_description=\"%s\"",
	"abc%sdef",
	"50%%%s%%",
}

// findLeak returns a fragment of the secret that text reveals in any encoding that this test knows,
// or "".
func findLeak(text, secret, encoded string) string {
	if strings.Contains(text, secret) || strings.Contains(strings.ToLower(text), strings.ToLower(secret)) {
		return secret
	}
	if len(encoded) >= len(secret) && strings.Contains(text, encoded) {
		return encoded
	}
	runes := []rune(secret)
	for i := 0; i < max(1, len(runes)-gramSize+1); i += 1 + len(runes)/40 {
		piece := string(runes[i:min(len(runes), i+gramSize)])
		for _, e := range append(escapeEncoders, echoEncoder{"as it is", func(s string) string { return s }}) {
			if form := e.encode(piece); form != "" && strings.Contains(text, form) {
				return fmt.Sprintf("%q as %s", piece, e.name)
			}
		}
	}
	return ""
}

func TestScrubber_NothingSentSurvivesInOneEncoding(t *testing.T) {
	t.Parallel()
	for i, secret := range sampleSecrets {
		s := NewScrubber(secret)
		for j, e := range append(append([]echoEncoder{{"as it is", func(s string) string { return s }}}, escapeEncoders...), binaryEncoders...) {
			for _, frame := range []string{echoTemplates[0], echoTemplates[(i+j)%len(echoTemplates)]} {
				encoded := e.encode(secret)
				got := s.Clean(fmt.Sprintf(frame, encoded), lineLimit)
				if piece := findLeak(got, secret, encoded); piece != "" {
					t.Errorf("%q as %s in %q: %s is in %q", secret, e.name, frame, piece, got)
				}
			}
		}
	}
}

func TestScrubber_NothingSentSurvivesInEncodingsOfEncodings(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		secret := sampleSecrets[r.IntN(len(sampleSecrets)-1)]
		encoded, how := encodeNested(r, secret)
		frame := echoTemplates[r.IntN(len(echoTemplates))]
		if len(secret) < gramSize {
			continue // a short secret is recognized only if it is encoded once
		}
		got := NewScrubber("another secret", secret).Clean(fmt.Sprintf(frame, encoded), lineLimit)
		if piece := findLeak(got, secret, encoded); piece != "" {
			t.Fatalf("%q as %s: %s is in %q", secret, how, piece, got)
		}
	}
}

// encodeNested applies up to two rounds of escaping and binary encoding, and then escapes the
// result. Mangling comes last, and only without a binary encoding, in which letter case matters.
func encodeNested(r *rand.Rand, s string) (encoded, how string) {
	apply := func(all []echoEncoder, mangle bool) {
		e := all[r.IntN(len(all))]
		if manglingEncoders[e.name] == mangle && len(s) < scrubWindow {
			s, how = e.encode(s), how+", "+e.name
		}
	}
	packs := r.IntN(3)
	for range packs {
		apply(escapeEncoders, false)
		apply(binaryEncoders, false)
	}
	apply(escapeEncoders, false)
	if packs == 0 {
		apply(escapeEncoders, true)
	}
	return s, how
}

// The provider's message is the reason for showing the text at all, so it must survive.
func TestScrubber_KeepsWhatWasNotSent(t *testing.T) {
	s := NewScrubber(sampleSecrets...)
	for _, text := range []string{
		"AADSTS7000215: Invalid client secret provided. Ensure the secret being sent in the request is the client secret value, not the client secret ID, for a secret added to app '6731de76-14a6-49ae-97bc-6eba6914391e'.",
		"Trace ID: 3d3d1d0e-9a5e-4a4b-8b0e-0f5f5a5f0a00 Correlation ID: 5f0a1c1e-1111-4222-8333-944444444444 Timestamp: 2026-01-01 10:00:00Z",
		"Client not enabled to retrieve service account",
		`Client is not authorized to access "https://dicom.example/api". You need to create a "client-grant" associated to this API. See: https://auth0.com/docs/api/v2#!/Client_Grants/post_client_grants`,
		"Das Geheimnis ist abgelaufen; größer als 100 % – 日本",
		"errorId oaeHfmOAx1iRLa0H10DeMz5fQ, request 4bf92f3577b34da6a3ce929d0e0e4736, Root=1-67891233-0a1b2c3d4e5f60718293a4b5",
		"https://healthcare.googleapis.com/v1/projects/hospital-123456/locations/europe-west4/datasets/imaging/dicomStores/archive",
		"no study 1.2.840.113619.2.55.3.2831868886.123.1404887654.467 or 2.25.329800735698586629295641978511506172918 at 2026-01-01T10:00:00.123Z",
		"REQUESTED RESOURCE IS NOT AVAILABLE ON THIS SERVER, ERROR 0x80090308 IN C:\\WINDOWS",
		entraErrorBody("invalid_client", 7000215, "Invalid client secret provided."),
		"",
	} {
		if got := s.Clean(text, lineLimit); got != text {
			t.Errorf("%q became %q", text, got)
		}
	}
	if got := new(Scrubber).Clean("as it is", 100); got != "as it is" {
		t.Errorf("without secrets: %q", got)
	}
}

// Real provider messages are not mistaken for encoded text.
func TestScrubber_KeepsRealProviderMessages(t *testing.T) {
	s := NewScrubber("Abc8Q~xYz.12_-34567890QwErTyUiOpAsDfGhJk")
	for _, r := range knownResponses() {
		if got := s.Clean(r.body, lineLimit); strings.Contains(got, "[redacted]") {
			t.Errorf("%s: %q became %q", r.name, r.body, got)
		}
	}
}

func TestScrubber_IsOneLineWithinItsBounds(t *testing.T) {
	s := NewScrubber(sampleSecrets[0])
	for _, c := range []struct {
		text, want string
		limit      int
	}{
		{"a\r\nb\tc\x00d\x1b[31me\u0085f\u2028g\u202eh\xffi\u00a0j", "a b c d [31me f g h i j", 100},
		{"  blanks   at   will  ", "blanks at will", 100},
		{"abcdef", "abcde…", 6 - 0},
		{"日本語日本語", "日本…", 3},
		{"", "", 10},
		{"x", "…", 0},
		{strings.Repeat("x", scrubWindow+10), strings.Repeat("x", 99) + "…", 100},
		{strings.Repeat(sampleSecrets[0], 1000), "[redacted]…", 100},
		{"before " + sampleSecrets[0] + " after", "before [redacted] after", 100},
		{"before " + sampleSecrets[0][:8] + " then", "before [redacted] then", 100},
		{"token eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJ4In0.c2ln here", "token [redacted] here", 100},
		// A secret that is split by an invisible character would be joined again for display.
		{"before " + sampleSecrets[0][:9] + "\x00" + sampleSecrets[0][9:] + " after", "before [redacted] after", 100},
	} {
		if c.want == "abcde…" {
			c.limit = 5 + 1
			c.text += "g"
		}
		if got := s.Clean(c.text, c.limit); got != c.want {
			t.Errorf("%.40q to %d: %q, want %q", c.text, c.limit, got, c.want)
		}
	}
}

// The text beyond the window may be the rest of a secret.
func TestScrubber_HidesASecretThatCrossesTheWindow(t *testing.T) {
	secret := sampleSecrets[0]
	for cut := 1; cut < len(secret); cut += 3 {
		text := strings.Repeat(sampleSecrets[0], (scrubWindow-len(secret))/len(secret))
		text += strings.Repeat("-", scrubWindow-len(text)-cut) + secret
		if got := NewScrubber(secret).Clean(text, lineLimit); strings.Contains(got, secret[:4]) {
			t.Fatalf("cut after %d: %q", cut, got)
		}
	}
}

// A one-character secret occurs in every text. A text that cannot be cleaned is dropped.
func TestScrubber_DropsTextThatCannotBeCleaned(t *testing.T) {
	for _, secret := range []string{"a", "redacted", "[redacted]", "e"} {
		if got := NewScrubber(secret).Clean("the client is refused", 100); strings.Contains(got, secret) {
			t.Errorf("%q: %q", secret, got)
		}
	}
	if got := NewScrubber("", "\x00").Clean("all of it", 100); got != "all of it" {
		t.Errorf("nothing was sent: %q", got)
	}
}

func TestScrubber_RevealsNoSecretWhenFormatted(t *testing.T) {
	s := NewScrubber(sampleSecrets...)
	out := logtest.RenderAllFormats(s) + logtest.RenderAllFormats(struct{ s *Scrubber }{s})
	for _, secret := range sampleSecrets {
		if strings.Contains(out, secret) {
			t.Errorf("shows %q", secret)
		}
	}
}

// countingReader counts the characters that a pattern reads.
type countingReader struct {
	*strings.Reader
	read *int
}

func (c countingReader) ReadRune() (r rune, size int, err error) {
	*c.read++
	return c.Reader.ReadRune()
}

// A hostile provider controls this input. A pattern that scans far beyond its matches would read
// the same text again and again.
func TestScrubber_PatternsRunInLinearTime(t *testing.T) {
	texts := map[string]string{
		"base64 of base64": base64.StdEncoding.EncodeToString([]byte(base64.StdEncoding.EncodeToString(bytes.Repeat([]byte("abcd1234"), 1100)))),
		"nothing":          strings.Repeat("a", scrubWindow),
		"one escape":       strings.Repeat("a", scrubWindow-3) + "%41",
		"percent":          strings.Repeat("%2525", scrubWindow/5),
		"escaped words":    strings.Repeat("%41 ", scrubWindow/4),
		"ampersands":       strings.Repeat("&", scrubWindow),
		"names":            strings.Repeat("&a", scrubWindow/2),
		"entities":         strings.Repeat("&amp;amp;amp;", scrubWindow/13),
		"equals":           strings.Repeat("=3c", scrubWindow/3),
		"digits":           strings.Repeat("65 66 67 ", scrubWindow/9),
		"few digits":       strings.Repeat("65 66 67 x ", scrubWindow/11),
		"hex":              strings.Repeat("3334", scrubWindow/4),
		"letters":          strings.Repeat("eyJaaaaaaaa.", scrubWindow/12),
		"JWTs without end": strings.Repeat("eyJaaaaaaaa", scrubWindow/11),
	}
	for name, text := range texts {
		for _, p := range []*regexp.Regexp{jwtLike, escapedWord, byteList, hexText, base64Text, opaqueRun} {
			read := 0
			for rest := text; ; {
				at := p.FindReaderIndex(countingReader{strings.NewReader(rest), &read})
				if at == nil {
					break
				}
				rest = rest[at[1]:]
			}
			if read > 2*len(text) {
				t.Errorf("%s: %d characters read for each of the text by %s", name, read/len(text), p)
			}
		}
	}
}

func BenchmarkScrubber(b *testing.B) {
	s := NewScrubber(sampleSecrets[1])
	text := strings.Repeat("AADSTS7000215: Invalid client secret provided. Ensure the secret being sent in the request is the client secret value. ", 6)
	for b.Loop() {
		s.Clean(text, lineLimit)
	}
}

func FuzzScrubber(f *testing.F) {
	for i, secret := range sampleSecrets {
		f.Add(secret, uint64(i), "the client sent ", " and is refused")
	}
	f.Fuzz(func(t *testing.T, secret string, seed uint64, before, after string) {
		// Skip short secrets. If the first character of one forms an escape sequence with the
		// preceding text, the rest is too short to be recognized.
		if len([]rune(secret)) < 2*gramSize || len(secret) > 300 || len(before)+len(after) > 1000 || !utf8.ValidString(secret) || strings.Contains(secret, "�") {
			return
		}
		if toPrintableLine(secret) != secret || strings.Count(secret, secret[:1]) == len(secret) {
			return // unprintable characters are never shown anyway
		}
		encoded, how := encodeNested(rand.New(rand.NewPCG(seed, 0)), secret)
		got := NewScrubber(secret).Clean(before+encoded+after, lineLimit)
		if strings.Contains(got, secret) || len(encoded) >= len(secret) && strings.Contains(got, encoded) {
			t.Fatalf("%q as %s: %q", secret, how, got)
		}
		if toPrintableLine(got) != got || len([]rune(got)) > lineLimit {
			t.Fatalf("not one line within its bounds: %q", got)
		}
	})
}
