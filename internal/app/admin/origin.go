package admin

import (
	"errors"
	"io"
	"mime"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/app/reply"
	"orthanc-oauth/internal/netx/netutil"
)

// maxBody bounds what a POST may carry. No route reads any of it.
const maxBody = 64 << 10

// pageHeader is sent by the page's own script, and by no other page's: a browser would ask
// us first, and we do not answer.
const pageHeader = "Orthanc-Oauth-Page"

// checkCrossSite refuses what a foreign web page could have a browser send that Orthanc or we
// know. What comes from no browser passes, as curl -X POST does.
func checkCrossSite(r *http.Request) *problem.Trouble {
	if reason := crossSiteReason(r); reason != "" {
		return csrfProblem(http.StatusForbidden, reason)
	}
	return nil
}

func csrfProblem(status int, reason string) *problem.Trouble {
	return problem.Own(status, problem.CodeRequest, reason, "send the request from the same origin, or without a browser")
}

// crossSiteReason says why a request is another page's, or "". Browsers tell that themselves, but
// not to plain HTTP addresses. There the page's own header counts, and then whatever else
// a page cannot forge: the host in Origin need not be ours behind a proxy, but where it is
// the request is our own.
func crossSiteReason(r *http.Request) (reason string) {
	switch r.Header.Get("Sec-Fetch-Site") {
	case "same-origin":
		return ""
	case "cross-site", "same-site":
		return "requests from other sites are refused"
	}
	origins := r.Header.Values("Origin")
	isForeign := func(origin string) bool { return !isOwnOrigin(r, origin) }
	switch referer := r.Header.Get("Referer"); {
	case r.Header.Get(pageHeader) != "":
		return ""
	case len(origins) > 0 && !slices.ContainsFunc(origins, isForeign):
		return ""
	case len(origins) > 0:
		return "the request's Origin is not this host"
	case referer != "" && isForeign(referer), isSubresourceRequest(r):
		return "requests from other pages are refused"
	}
	return ""
}

// isSubresourceRequest reports whether a browser asks for a part of some page, such as an image, and
// not because somebody has entered the address. Programs name no language, or any ("*"),
// and a browser's POST has an Origin.
func isSubresourceRequest(r *http.Request) bool {
	language := r.Header.Get("Accept-Language")
	return r.Method != http.MethodPost && language != "" && language != "*" &&
		r.Header.Get("Sec-Fetch-Site") == "" && r.Header.Get("Upgrade-Insecure-Requests") == ""
}

// checkBody reads what a POST carries. A page may send forms and plain text anywhere
// without asking; for JSON its browser asks us first.
func checkBody(w http.ResponseWriter, r *http.Request) *problem.Trouble {
	var body io.ReadCloser = http.NoBody
	if r.Body != nil { // nil where a host other than net/http made the request
		body = r.Body
	}
	n, err := io.Copy(io.Discard, http.MaxBytesReader(w, body, maxBody))
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		return csrfProblem(http.StatusRequestEntityTooLarge, "the body is too large; none is needed")
	case err != nil:
		return csrfProblem(http.StatusBadRequest, "the body could not be read")
	}
	if (n > 0 || r.Header.Get("Origin") != "") && !isJSON(r.Header.Get("Content-Type")) {
		return csrfProblem(http.StatusUnsupportedMediaType, "Content-Type must be application/json")
	}
	return nil
}

func isJSON(contentType string) bool {
	media, _, err := mime.ParseMediaType(contentType)
	return err == nil && media == "application/json"
}

// isOwnOrigin compares an Origin with the host the caller addressed, directly or
// through a proxy. Its scheme does not count: TLS may end before us.
func isOwnOrigin(r *http.Request, origin string) bool {
	u, err := url.Parse(origin)
	if err != nil || u.Host == "" || (u.Scheme != "http" && u.Scheme != "https") {
		return false // "null" among them
	}
	own := []string{r.Host}
	for _, v := range r.Header.Values("X-Forwarded-Host") {
		own = append(own, strings.Split(v, ",")...)
	}
	return slices.ContainsFunc(own, func(host string) bool { return sameHost(u, strings.TrimSpace(host)) })
}

func sameHost(origin *url.URL, host string) bool {
	h := &url.URL{Scheme: origin.Scheme, Host: host}
	return h.Hostname() != "" && netutil.SameHost(origin, h)
}

// CheckHost guards a listener that browsers can reach against DNS rebinding: a
// page whose own name was pointed at us has that name in Host. Addresses cannot
// be rebound; names must be localhost or known, in lower case and without a dot
// at the end.
func CheckHost(known func(name string) bool, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if name := hostName(r.Host); name != "localhost" && !isIPAddress(name) && !known(name) {
			f := problem.Own(http.StatusMisdirectedRequest, problem.CodeRequest, "the Host of the request is not a name of this service",
				"use the address, or a name of its certificate; or add the name to Hosts")
			reply.Fail(w, "", "", f)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func hostName(hostport string) string {
	host, _, err := net.SplitHostPort(hostport)
	if err != nil {
		host = strings.Trim(hostport, "[]")
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

func isIPAddress(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}
