package proxy

import (
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"slices"
	"strings"
)

// cookieNamespace separates one archive's cookies from all others. A browser stores cookies by host
// name, and so sends the proxy the cookies of every service on its host. The archive's cookies,
// which a load balancer may need for sticky sessions, therefore get a prefix, and only cookies with
// that prefix are forwarded.
type cookieNamespace struct{ prefix string }

func newCookieNamespace(u *Upstream) cookieNamespace {
	sum := sha256.Sum256([]byte(u.Name + "\n" + u.URL.String()))
	return cookieNamespace{"orthanc-oauth-archive-" + hex.EncodeToString(sum[:6]) + "-"}
}

// addToRequest appends the archive's cookies in the caller's header from to the outgoing header h,
// without their prefix and after any configured cookies.
func (c cookieNamespace) addToRequest(h, from http.Header) {
	all := slices.Clip(h["Cookie"])
	for _, line := range from["Cookie"] {
		for pair := range strings.SplitSeq(line, ";") {
			if own, ok := strings.CutPrefix(strings.TrimSpace(pair), c.prefix); ok {
				all = append(all, own)
			}
		}
	}
	if len(all) > 0 {
		h["Cookie"] = []string{strings.Join(all, "; ")}
	}
}

// rewriteSetCookie returns the archive's Set-Cookie values as the caller gets them: with the
// prefix, and without the archive's path and domain, which do not apply to this host.
func (c cookieNamespace) rewriteSetCookie(set []string, secure bool) (renamed []string) {
	for _, line := range set {
		parts := strings.Split(line, ";")
		if name, _, ok := strings.Cut(parts[0], "="); !ok || strings.TrimSpace(name) == "" {
			continue
		}
		own := []string{c.prefix + strings.TrimSpace(parts[0])}
		for _, attribute := range parts[1:] {
			switch name, _, _ := strings.Cut(strings.TrimSpace(attribute), "="); strings.ToLower(name) {
			case "expires", "max-age":
				own = append(own, strings.TrimSpace(attribute))
			}
		}
		own = append(own, "Path=/", "HttpOnly", "SameSite=Lax")
		if secure {
			own = append(own, "Secure")
		}
		renamed = append(renamed, strings.Join(own, "; "))
	}
	return renamed
}
