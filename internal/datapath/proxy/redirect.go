package proxy

import (
	"net/http"
	"net/url"
	"strings"

	"orthanc-oauth/internal/netx/netutil"
)

// maxRedirects is enough for a service that has moved and whose framework also appends a slash.
const maxRedirects = 5

// isForeignRedirect reports whether a redirect leads to another origin, or out of the base path
// without moving the whole service. Its target is usually a login page, so the response is treated
// as a rejection of the token.
func (u *upstreamRequest) isForeignRedirect(req *http.Request, resp *http.Response) bool {
	target, err := resp.Location()
	if !isFollowableRedirect(resp.StatusCode) || err != nil {
		return false
	}
	return !netutil.SameOrigin(req.URL, target) || !isBelowBase(u.transfer.base, target) && u.movedBaseURL(target) == nil
}

// Strays implements tokens.Attempts. Send returns only foreign redirects, so the status is enough
// to recognize one.
func (u *upstreamRequest) Strays(resp *http.Response) bool {
	return isFollowableRedirect(resp.StatusCode)
}

// newRedirectRequest returns the request that follows a redirect, or the problem that prevents it.
// The target must be below the base URL, because another path of the same origin may belong to
// another tenant, which must not get the token. An upload follows only a 307 or 308, and only if
// its body is still buffered.
func (u *upstreamRequest) newRedirectRequest(req *http.Request, resp *http.Response, hop int) (*http.Request, error) {
	target, err := resp.Location()
	switch {
	case !isFollowableRedirect(resp.StatusCode) || err != nil:
		return nil, u.unfollowedRedirectProblem(resp, "the redirect has no valid Location header")
	case !isBelowBase(u.transfer.base, target):
		return nil, u.unfollowedRedirectProblem(resp, "the new address is outside the server's Url, so the token must not be sent there")
	case hop > maxRedirects:
		return nil, u.unfollowedRedirectProblem(resp, "too many redirects")
	case req.Body != nil && !preservesBody(resp.StatusCode):
		return nil, u.unfollowedRedirectProblem(resp, "an upload can only be redirected with status 307 or 308")
	case req.Body != nil && !u.Rewind():
		return nil, u.unfollowedRedirectProblem(resp, "the upload is too large to be sent twice")
	}
	next := req.Clone(req.Context())
	target.Fragment, target.User = "", nil
	next.URL = target
	if req.Body != nil {
		u.attachBody(next, u.nextBody)
	}
	if resp.StatusCode == http.StatusSeeOther && req.Method != http.MethodHead {
		next.Method = http.MethodGet
	}
	return next, nil
}

func preservesBody(status int) bool {
	return status == http.StatusTemporaryRedirect || status == http.StatusPermanentRedirect
}

// isBelowBase reports whether a target on the same origin is below the base URL, however a server
// interprets its path.
func isBelowBase(base, target *url.URL) bool {
	rest, ok := strings.CutPrefix(target.EscapedPath(), strings.TrimRight(base.EscapedPath(), "/")+"/")
	return ok && checkStaysBelowBase(rest) == nil
}

func isFollowableRedirect(status int) bool {
	switch status {
	case http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther,
		http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		return true
	}
	return false
}
