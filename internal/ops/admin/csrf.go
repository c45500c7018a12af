package admin

import (
	"bytes"
	"errors"
	"io"
	"mime"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/reply"
	"orthanc-oauth/internal/netx/netutil"
)

// maxBody bounds the body of a POST. The largest useful body is a selection of studies.
const maxBody = 64 << 10

// pageHeader marks requests from the web page's own script. A page from another origin cannot send
// it, because that needs a CORS preflight, which is never granted.
const pageHeader = "Orthanc-Oauth-Page"

// checkCrossSite protects against cross-site request forgery: it refuses requests that another web
// page makes through a browser that is logged in to Orthanc or to the sidecar. Requests from other
// clients, such as curl -X POST, pass.
func checkCrossSite(r *http.Request) *problem.Problem {
	if reason := crossSiteReason(r); reason != "" {
		return problem.CallerError(http.StatusForbidden, problem.CodeRequest, reason, "use the instance's own web page, the orthanc-oauth command or curl")
	}
	return nil
}

// crossSiteReason returns why a request counts as cross-site, or "" if it does not. It relies on
// Sec-Fetch-Site, but browsers do not send that header over plain HTTP. It then falls back to
// pageHeader, and after that to other headers that a page cannot forge. Origin comes after
// pageHeader because, behind a reverse proxy, the page's own Origin may differ from Host.
func crossSiteReason(r *http.Request) (reason string) {
	switch r.Header.Get("Sec-Fetch-Site") {
	case "same-origin":
		return ""
	case "cross-site", "same-site":
		return "the request came from another website, which is not allowed"
	}
	origins := r.Header.Values("Origin")
	isForeign := func(origin string) bool { return !isOwnOrigin(r, origin) }
	switch referer := r.Header.Get("Referer"); {
	case r.Header.Get(pageHeader) != "":
		return ""
	case len(origins) > 0 && !slices.ContainsFunc(origins, isForeign):
		return ""
	case len(origins) > 0:
		return "the request's Origin header names another website, which is not allowed"
	case referer != "" && isForeign(referer), isSubresourceRequest(r):
		return "the request came from another web page, which is not allowed"
	}
	return ""
}

// isSubresourceRequest reports whether a browser is loading part of a page, such as an image, as
// opposed to a URL that the user has entered. Other programs send no Accept-Language, or "*". A
// POST is left out because a browser's POST has an Origin.
func isSubresourceRequest(r *http.Request) bool {
	language := r.Header.Get("Accept-Language")
	return r.Method != http.MethodPost && language != "" && language != "*" &&
		r.Header.Get("Sec-Fetch-Site") == "" && r.Header.Get("Upgrade-Insecure-Requests") == ""
}

// checkBody checks the size and the type of a POST's body, and replaces it with a copy in memory.
// Any web page may post forms and plain text to any site, but JSON needs a CORS preflight.
func checkBody(w http.ResponseWriter, r *http.Request) *problem.Problem {
	var body io.ReadCloser = http.NoBody
	if r.Body != nil { // It is nil if a host other than net/http built the request.
		body = r.Body
	}
	content, err := io.ReadAll(http.MaxBytesReader(w, body, maxBody))
	r.Body = io.NopCloser(bytes.NewReader(content))
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		return problem.CallerError(http.StatusRequestEntityTooLarge, problem.CodeRequest, "the request body exceeds the limit of 64 KiB", "send no body, or only a selection of studies")
	case err != nil:
		return problem.CallerError(http.StatusBadRequest, problem.CodeRequest, "the request body could not be read", "repeat the request")
	}
	if (len(content) > 0 || r.Header.Get("Origin") != "") && !isJSON(r.Header.Get("Content-Type")) {
		return problem.CallerError(http.StatusUnsupportedMediaType, problem.CodeRequest, "Content-Type must be application/json", "add the header Content-Type: application/json")
	}
	return nil
}

func isJSON(contentType string) bool {
	media, _, err := mime.ParseMediaType(contentType)
	return err == nil && media == "application/json"
}

// isOwnOrigin reports whether an origin names the host that the caller addressed, directly or
// through a reverse proxy. The scheme is ignored, because the proxy may terminate TLS.
func isOwnOrigin(r *http.Request, origin string) bool {
	u, err := url.Parse(origin)
	if err != nil || u.Host == "" || (u.Scheme != "http" && u.Scheme != "https") {
		return false // This includes the origin "null".
	}
	own := []string{r.Host}
	for _, v := range r.Header.Values("X-Forwarded-Host") {
		own = append(own, strings.Split(v, ",")...)
	}
	return slices.ContainsFunc(own, func(host string) bool { return sameHost(u, strings.TrimSpace(host)) })
}

func sameHost(origin *url.URL, host string) bool {
	h := &url.URL{Scheme: origin.Scheme, Host: host}
	return h.Hostname() != "" && netutil.SameHostPort(origin, h)
}

// CheckHost protects a listener that browsers can reach against DNS rebinding, in which an attacker
// points the name of their page at this host. Such a request has the attacker's name in Host. IP
// addresses cannot be rebound and are always allowed. A name must be localhost or be accepted by
// known, which gets it in lower case and without a trailing dot.
func CheckHost(known func(name string) bool, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if name := hostName(r.Host); name != "localhost" && !isIPAddress(name) && !known(name) {
			f := problem.CallerError(http.StatusMisdirectedRequest, problem.CodeRequest, "the request's Host header is not a known name of this sidecar",
				"use the sidecar's IP address or a name from its certificate, or add this name to the Hosts setting")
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
