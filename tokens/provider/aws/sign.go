package aws

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/netx/netutil"
)

const (
	healthImagingService = "medical-imaging"
	unsignedPayload      = "UNSIGNED-PAYLOAD" // replaces the hash of a body
	emptyHash            = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
	amzTimeLayout        = "20060102T150405Z"
)

// signRequest adds a Signature Version 4 to req, whose URL must have been canonicalized. It signs
// only the headers that AWS requires, because proxies may change the others. payload is the
// hex-encoded hash of the body, or unsignedPayload, which must then also be in the
// X-Amz-Content-Sha256 header.
func signRequest(req *http.Request, s awsSession, region, payload string, now time.Time) {
	at := now.UTC().Format(amzTimeLayout)
	req.Header.Set("X-Amz-Date", at)
	req.Header.Del("X-Amz-Security-Token")
	if s.token != "" {
		req.Header.Set("X-Amz-Security-Token", s.token)
	}
	names, headers := signedHeaders(req)
	request := strings.Join([]string{
		cmp.Or(req.Method, http.MethodGet), percentEncode(req.URL.EscapedPath(), "/"), req.URL.RawQuery, headers, names, payload,
	}, "\n")
	scope := credentialScope(at, region, healthImagingService)
	req.Header.Set("Authorization", Scheme+" Credential="+s.accessKey+"/"+scope+
		", SignedHeaders="+names+", Signature="+s.computeSignature(request, at, scope))
}

// credentialScope returns the date, region and service for which a signature is valid.
func credentialScope(at, region, service string) string {
	return strings.Join([]string{at[:8], region, service, "aws4_request"}, "/")
}

// computeSignature returns the signature of a canonical request.
func (s awsSession) computeSignature(request, at, scope string) string {
	digest := sha256.Sum256([]byte(request))
	key := []byte("AWS4" + s.secret)
	for part := range strings.SplitSeq(scope, "/") {
		key = hmacSHA256(key, part)
	}
	return hex.EncodeToString(hmacSHA256(key, strings.Join([]string{Scheme, at, scope, hex.EncodeToString(digest[:])}, "\n")))
}

func hmacSHA256(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}

// signedHeaders returns the list of signed header names, and the canonical lines of these headers.
func signedHeaders(req *http.Request) (names, lines string) {
	all := map[string]string{"host": cmp.Or(req.Host, req.URL.Host)}
	for name, values := range req.Header {
		if name = strings.ToLower(name); name != "content-type" && !strings.HasPrefix(name, "x-amz-") {
			continue
		}
		trimmed := make([]string, len(values))
		for i, v := range values {
			trimmed[i] = strings.Join(strings.Fields(v), " ")
		}
		all[name] = strings.Join(trimmed, ",")
	}
	sorted := slices.Sorted(maps.Keys(all))
	for _, name := range sorted {
		lines += name + ":" + all[name] + "\n"
	}
	return strings.Join(sorted, ";"), lines
}

// canonicalizeURL rewrites u, without changing its meaning, into a form that all signers and
// servers sign alike. They disagree about "//", unescaped "," and ";", "+", parameters without "=",
// and the order of parameters.
func canonicalizeURL(u *url.URL) {
	segments := strings.Split(u.EscapedPath(), "/")
	for i, s := range segments {
		segments[i] = percentEncode(netutil.DecodePercent(s), "")
	}
	clean := path.Clean("/" + strings.Join(segments, "/"))
	if clean != "/" && segments[len(segments)-1] == "" {
		clean += "/"
	}
	u.Path, u.RawPath = netutil.DecodePercent(clean), clean
	var pairs []string // Name and value are joined by a zero byte for now, so that the pairs sort by name first.
	for pair := range strings.SplitSeq(u.RawQuery, "&") {
		if pair != "" {
			name, value, _ := strings.Cut(strings.ReplaceAll(pair, "+", " "), "=")
			pairs = append(pairs, percentEncode(netutil.DecodePercent(name), "")+"\x00"+percentEncode(netutil.DecodePercent(value), ""))
		}
	}
	slices.Sort(pairs)
	u.RawQuery, u.ForceQuery = strings.ReplaceAll(strings.Join(pairs, "&"), "\x00", "="), false
}

// percentEncode escapes everything except the unreserved characters of RFC 3986 and the string
// keep.
func percentEncode(s, keep string) string {
	s = strings.ReplaceAll(url.QueryEscape(s), "+", "%20")
	return strings.ReplaceAll(s, url.QueryEscape(keep), keep)
}
