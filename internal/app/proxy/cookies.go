package proxy

import (
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"slices"
	"strings"
)

// cookieNamespace are those of one archive. Browsers keep them by the name of a host, whatever
// listens there: so the archive's own, by which a balancer finds the same machine again,
// have a beginning here that tells them from all others, and only those go out.
type cookieNamespace struct{ prefix string }

func newCookieNamespace(u *Upstream) cookieNamespace {
	sum := sha256.Sum256([]byte(u.Name + "\n" + u.URL.String()))
	return cookieNamespace{"orthanc-oauth-archive-" + hex.EncodeToString(sum[:6]) + "-"}
}

// addToRequest adds to a request's header those of the caller's cookies that the archive has
// set, after the configured ones.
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

// rewriteSetCookie returns the archive's Set-Cookie headers as the caller gets them. Its paths and
// domains are not those of this host.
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
