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
	errNoServer         = errors.New("the request's path contains no server name; it must begin with /{server}/")
	errDotSegment       = errors.New(`the request's path must not contain "." or ".." as a segment`)
	errTooManyEscapes   = errors.New("the request's path is percent-encoded too many times")
	errControlCharacter = errors.New("the request's path must not contain control characters or invalid UTF-8")
)

// splitPath splits an escaped request path, /{server}/rest, into the unescaped server name and the
// still escaped rest. Leading slashes are removed from rest, so that //host cannot become an
// authority if the base path is empty.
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

// checkStaysBelowBase returns an error if some server could interpret rest as a path outside of the
// base URL. Servers and gateways unescape a path once or several times, and some normalize Unicode,
// so rest is checked after each such step until it no longer changes.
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

// maxEscapes limits how many levels of escaping a path may have. It is more than any chain of
// gateways removes, and keeps the check cheap for the longest path.
const maxEscapes = 8

// foldLookalikes replaces characters that a server may treat as path syntax. Compatibility
// characters, such as a full-width dot or a two-dot leader, are normalized. Characters that code
// pages map to a slash or a backslash are replaced by it, and invisible characters are removed.
func foldLookalikes(s string) string {
	if !strings.ContainsFunc(s, func(r rune) bool { return r >= utf8.RuneSelf }) {
		return s // ASCII has no lookalikes.
	}
	return lookalikes.Replace(norm.NFKC.String(s))
}

var lookalikes = strings.NewReplacer(
	"\u2044", "/", "\u2215", "/", "\u29f8", "/",
	"\u2216", `\`, "\u29f5", `\`, "\u00a5", `\`, "\u20a9", `\`,
	"\u00ad", "", "\u200b", "", "\u200c", "", "\u200d", "", "\u200e", "", "\u200f", "", "\u2060", "", "\ufeff", "",
)

// unescapeOnce removes one level of escaping, both %XX and the %uXXXX of IIS. Like a lenient
// server, it leaves a stray percent sign in place.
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

// parseEscape returns the value and the length of the escape sequence at the beginning of s. The
// length is 0 if there is none.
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

// checkSegments returns an error if s contains a dot segment, a control character or invalid UTF-8.
func checkSegments(s string) error {
	if !utf8.ValidString(s) { // It could be an overlong encoding of a dot or a slash.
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

// isSeparator also accepts backslashes, as Windows servers do.
func isSeparator(r rune) bool { return r == '/' || r == '\\' }

// isDotSegment reports whether some server would treat the segment as "." or "..". It ignores path
// parameters ("..;x" in Tomcat), a query or fragment (for servers that unescape before they split),
// and surrounding spaces (Windows).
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
