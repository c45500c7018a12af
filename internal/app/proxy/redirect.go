package proxy

import (
	"net/http"
	"net/url"
	"strings"

	"orthanc-oauth/internal/netx/netutil"
)

// maxRedirects is enough for a moved service behind a slash-adding framework.
const maxRedirects = 5

// isForeignRedirect reports whether a redirect goes where the token must not, and to no new
// place of the whole server: to a login page, as a rule. So it is the answer.
func (x *upstreamRequest) isForeignRedirect(req *http.Request, resp *http.Response) bool {
	target, err := resp.Location()
	if !isFollowableRedirect(resp.StatusCode) || err != nil {
		return false
	}
	return !netutil.SameOrigin(req.URL, target) || !isBelowBase(x.transfer.base, target) && x.movedBaseURL(target) == nil
}

// Strays implements tokens.Attempts. Send gives back no other redirect.
func (x *upstreamRequest) Strays(resp *http.Response) bool {
	return isFollowableRedirect(resp.StatusCode)
}

// newRedirectRequest returns the request that follows a redirect: only below the server's
// base URL (the token goes nowhere else: another path of the origin may be another
// tenant's), and with a body only where the redirect asks for the same request
// again and the body is still held.
func (x *upstreamRequest) newRedirectRequest(req *http.Request, resp *http.Response, hop int) (*http.Request, error) {
	target, err := resp.Location()
	switch {
	case !isFollowableRedirect(resp.StatusCode) || err != nil:
		return nil, x.unfollowedRedirectProblem(resp, "it names no usable location")
	case !isBelowBase(x.transfer.base, target):
		return nil, x.unfollowedRedirectProblem(resp, "it leads out of Url's path, and the token must not go there")
	case hop > maxRedirects:
		return nil, x.unfollowedRedirectProblem(resp, "too many redirects")
	case req.Body != nil && !preservesBody(resp.StatusCode):
		return nil, x.unfollowedRedirectProblem(resp, "it does not ask for the same upload again, as 307 and 308 do")
	case req.Body != nil && !x.Rewind():
		return nil, x.unfollowedRedirectProblem(resp, "the upload is too large to be sent twice")
	}
	next := req.Clone(req.Context())
	target.Fragment, target.User = "", nil
	next.URL = target
	if req.Body != nil {
		x.attachBody(next, x.nextBody)
	}
	if resp.StatusCode == http.StatusSeeOther && req.Method != http.MethodHead {
		next.Method = http.MethodGet
	}
	return next, nil
}

func preservesBody(status int) bool {
	return status == http.StatusTemporaryRedirect || status == http.StatusPermanentRedirect
}

// isBelowBase reports whether a target of the same origin is below the base, however
// a server reads it.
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
