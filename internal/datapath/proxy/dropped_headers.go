package proxy

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/util/seqs"
)

// The caller chooses the names of its headers, so a failure shows only a few, and shortens them.
const (
	maxDroppedHeaders = 6
	maxHeaderName     = 40
)

// nameDroppedHeaders adds to a failure which headers of the request were withheld from the
// archive, if the archive has rejected that request. It shows no values.
func (u *upstream) nameDroppedHeaders(f *problem.Problem, r *http.Request) {
	if f.RemoteStatus == http.StatusProxyAuthRequired || f.RemoteStatus == http.StatusTooManyRequests || f.RemoteStatus >= http.StatusInternalServerError {
		return // No header would have helped.
	}
	names := u.droppedHeaders(r)
	if len(names) == 0 {
		return
	}
	more := ""
	if len(names) > maxDroppedHeaders {
		names, more = names[:maxDroppedHeaders], fmt.Sprintf(" and %d more", len(names)-maxDroppedHeaders)
	}
	for i, name := range names {
		names[i] = name[:min(len(name), maxHeaderName)]
	}
	f.AddHint("these headers of the request were not forwarded: " + strings.Join(names, ", ") + more +
		"; if the archive needs one of them, set it in HttpHeaders of this OAuth server")
}

// droppedHeaders returns the names of a request's headers that are withheld for security and
// that the server's HttpHeaders do not replace. Identities come first, because an archive is
// more likely to miss one of them.
func (u *upstream) droppedHeaders(r *http.Request) []string {
	cfg := &u.proxy.cfg
	var identities, others []string
	for name := range r.Header {
		switch {
		case u.setsHeader(name), name == "Cookie" && u.ownsAllCookies(r):
		case !cfg.isFromOrthancClient(r) && cfg.isIdentityHeader(name):
			identities = append(identities, name)
		case isOverrideHeader(name):
			others = append(others, name)
		}
	}
	slices.Sort(identities)
	slices.Sort(others)
	return append(identities, others...)
}

// setsHeader reports whether the server's HttpHeaders set a header.
func (u *upstream) setsHeader(header string) bool {
	return seqs.Any(maps.Keys(u.Headers), func(name string) bool { return strings.EqualFold(name, header) })
}

// ownsAllCookies reports whether the archive itself has set all cookies of a request. Those
// are forwarded.
func (u *upstream) ownsAllCookies(r *http.Request) bool {
	return !slices.ContainsFunc(r.Cookies(), func(c *http.Cookie) bool { return !strings.HasPrefix(c.Name, u.cookies.prefix) })
}
