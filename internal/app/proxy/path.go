package proxy

import (
	"errors"
	"net/url"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

var (
	errNoServer         = errors.New("the path names no server: it begins with /{server}/")
	errDotSegment       = errors.New("dot segments are not allowed in the path")
	errTooManyEscapes   = errors.New("the path is escaped too many times")
	errControlCharacter = errors.New("control characters and invalid UTF-8 are not allowed in the path")
)

// splitPath cuts an escaped request path, /{server}/rest, into the server's name
// (unescaped) and rest (still escaped, without leading slashes, so that an empty
// base path cannot turn //host into an authority).
func splitPath(escaped string) (name, rest string, err error) {
	trimmed, ok := strings.CutPrefix(escaped, "/")
	if !ok {
		return "", "", errNoServer
	}
	first, rest, _ := strings.Cut(trimmed, "/")
	name, err = url.PathUnescape(first)
	if err != nil || name == "" {
		return "", "", errNoServer
	}
	rest = strings.TrimLeft(rest, "/")
	return name, rest, checkStaysBelowBase(rest)
}

// checkStaysBelowBase refuses what some server behind the base URL could read as a way out
// of it. Servers and the gateways in front of them unescape once or more, and
// some fold characters, so rest is looked at after every such step until nothing
// changes.
func checkStaysBelowBase(rest string) error {
	for range maxEscapes {
		if err := checkSegments(rest); err != nil {
			return err
		}
		next := unescapeOnce(foldLookalikes(rest))
		if next == rest {
			return nil
		}
		rest = next
	}
	return errTooManyEscapes
}

// maxEscapes is how often a path may be escaped: more often than any chain of
// gateways unescapes it, and little work for the longest path.
const maxEscapes = 8

// foldLookalikes returns what a server may make of characters that only look like those of
// a path: compatible ones (a full-width dot, a two-dot leader) by normalisation,
// slashes and backslashes by the mapping to a code page, and nothing of what is
// not seen.
func foldLookalikes(s string) string {
	if !strings.ContainsFunc(s, func(r rune) bool { return r >= utf8.RuneSelf }) {
		return s // plain ASCII looks like nothing else
	}
	return lookalikes.Replace(norm.NFKC.String(s))
}

var lookalikes = strings.NewReplacer(
	"\u2044", "/", "\u2215", "/", "\u29f8", "/",
	"\u2216", `\`, "\u29f5", `\`, "\u00a5", `\`, "\u20a9", `\`,
	"\u00ad", "", "\u200b", "", "\u200c", "", "\u200d", "", "\u200e", "", "\u200f", "", "\u2060", "", "\ufeff", "",
)

// unescapeOnce undoes one level of escaping, as a server does that leaves a stray
// percent sign in its place: %XX, and IIS's %uXXXX.
func unescapeOnce(s string) string {
	if !strings.Contains(s, "%") {
		return s
	}
	var b strings.Builder
	for len(s) > 0 {
		if n, size := parseEscape(s); size > 0 {
			if size == len("%uXXXX") {
				b.WriteRune(rune(n))
			} else {
				b.WriteByte(byte(n))
			}
			s = s[size:]
			continue
		}
		b.WriteByte(s[0])
		s = s[1:]
	}
	return b.String()
}

// parseEscape returns what is escaped at the beginning of s, and how many bytes that
// takes; none if nothing is.
func parseEscape(s string) (n uint64, size int) {
	digits, size := 1, len("%XX")
	if strings.HasPrefix(s, "%u") || strings.HasPrefix(s, "%U") {
		digits, size = 2, len("%uXXXX")
	}
	if s[0] != '%' || len(s) < size {
		return 0, 0
	}
	n, err := strconv.ParseUint(s[digits:size], 16, 16)
	if err != nil {
		return 0, 0
	}
	return n, size
}

func checkSegments(s string) error {
	if !utf8.ValidString(s) { // overlong encodings of a dot or slash
		return errControlCharacter
	}
	if strings.ContainsFunc(s, func(r rune) bool { return r < 0x20 || r == 0x7f }) {
		return errControlCharacter
	}
	for segment := range strings.FieldsFuncSeq(s, isSeparator) {
		if isDotSegment(segment) {
			return errDotSegment
		}
	}
	return nil
}

// isSeparator takes backslashes for slashes, as Windows servers do.
func isSeparator(r rune) bool { return r == '/' || r == '\\' }

// isDotSegment reports whether some server takes the segment for "." or "..": what
// ends a segment for some counts for nothing (path parameters, "..;x", Tomcat; a
// query or fragment, where it is unescaped before it is cut off), and neither do
// blanks around it (Windows).
func isDotSegment(segment string) bool {
	if end := strings.IndexAny(segment, ";?#"); end >= 0 {
		segment = segment[:end]
	}
	switch strings.Trim(segment, " ") {
	case ".", "..":
		return true
	}
	return false
}

// joinURL returns base with rest (escaped) appended to its path and the query
// copied byte for byte: DICOMweb servers accept queries that net/url would drop.
func joinURL(base *url.URL, rest, rawQuery string) (*url.URL, error) {
	u := *base
	escaped := strings.TrimRight(base.EscapedPath(), "/") + "/" + rest
	path, err := url.PathUnescape(escaped)
	if err != nil {
		return nil, err
	}
	u.Path, u.RawPath = path, escaped
	u.RawQuery = rawQuery
	u.ForceQuery = false
	return &u, nil
}
