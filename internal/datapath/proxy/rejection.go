package proxy

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/jwt"
	"orthanc-oauth/tokens/provider"
)

// The limits for reading the body of an error response, which may be slow or endless. The size is
// enough for any error message, and the time is too short for a caller to notice.
const (
	maxErrorBodyBytes = 64 << 10
	errorBodyTimeout  = 2 * time.Second
)

// isHTMLPage reports whether an error response is an HTML page. The Content-Type decides only if the
// body is compressed, because several web frameworks label every text response as HTML.
func isHTMLPage(h http.Header, body []byte) bool {
	isLabelledHTML := strings.Contains(strings.ToLower(h.Get("Content-Type")), "html")
	if isCompressed(h) {
		return isLabelledHTML
	}
	body = bytes.TrimLeft(body, "\uFEFF \t\r\n")
	if isLabelledHTML {
		return bytes.HasPrefix(body, []byte("<"))
	}
	return strings.HasPrefix(http.DetectContentType(body), "text/html")
}

func isCompressed(h http.Header) bool {
	encoding := h.Get("Content-Encoding")
	return encoding != "" && encoding != "identity"
}

// The error codes for bearer tokens (RFC 6750, 3.1), and keywords for what an archive may find
// wrong with a token.
var (
	bearerErrorCodes   = []string{"invalid_token", "insufficient_scope", "invalid_request"}
	tokenErrorKeywords = []string{"expired", "not yet valid", "audience", "issuer", "signature", "scope", "role"}
)

// safeSummary summarizes an archive's error using only the codes and keywords above. The result
// cannot contain patient data, so it may be logged.
func safeSummary(w provider.Words) string {
	summary, text := "", strings.ToLower(w.Description)
	for _, code := range bearerErrorCodes {
		if summary == "" && (w.Code == code || strings.Contains(w.Challenge, code)) {
			summary = code
		}
	}
	keywords := slices.DeleteFunc(slices.Clone(tokenErrorKeywords), func(word string) bool { return !strings.Contains(text, word) })
	if summary == "" || len(keywords) == 0 {
		return summary
	}
	return summary + ", about: " + strings.Join(keywords, ", ")
}

// readErrorBody reads the beginning of a response body and closes it. It returns nil for a
// compressed body.
func readErrorBody(resp *http.Response) []byte {
	defer resp.Body.Close()
	if isCompressed(resp.Header) {
		return nil
	}
	cutoff := time.AfterFunc(errorBodyTimeout, func() { resp.Body.Close() })
	defer cutoff.Stop()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBodyBytes)) // A partial body is still useful.
	return body
}

// minIdentifierLength is the length from which a part of a URL is redacted from logs. Shorter
// strings would match by chance in any word.
const minIdentifierLength = 3

// identifiersIn returns the path segments and query values of a URL that may identify a patient.
func identifiersIn(target *url.URL) (parts []string) {
	add := func(text string) {
		if plain, err := url.QueryUnescape(text); err == nil {
			text = plain
		}
		split := strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune("^*?,", r) })
		for _, part := range append(split, text) {
			if len(part) >= minIdentifierLength {
				parts = append(parts, part)
			}
		}
	}
	for segment := range strings.SplitSeq(target.EscapedPath(), "/") {
		if strings.Trim(segment, "abcdefghijklmnopqrstuvwxyz-") != "" { // Skip resource names such as "studies".
			add(segment)
		}
	}
	for pair := range strings.FieldsFuncSeq(target.RawQuery, func(r rune) bool { return r == '&' || r == ';' }) {
		_, value, _ := strings.Cut(pair, "=")
		add(value)
	}
	return parts
}

// hintLoginProxy is the advice that several kinds of rejection share.
const hintLoginProxy = "let the login proxy in front of the archive accept bearer tokens (oauth2-proxy: --skip-jwt-bearer-tokens), or set Url to the DICOMweb service behind it"

const (
	causeToken = "the archive does not accept the token"
	causeRole  = "the client lacks a permission at the archive, usually a role"
)

// wildFlyForbiddenPage is the whole response of WildFly, the application server of dcm4chee, to a token
// that lacks the required role. It must match exactly, because a firewall's page can be just as short.
const wildFlyForbiddenPage = "<html><head><title>Error</title></head><body>Forbidden</body></html>"

// causeLogin is the cause if a login proxy, which expects people with browsers, intercepts the
// request.
const causeLogin = "the response is a login page instead of DICOM: a proxy in front of the archive does not accept the token"

// cloudRejections maps lower-case phrases in the errors of cloud archives to their real cause, for
// cases in which the status is misleading. The table is read-only.
var cloudRejections = []struct {
	phrase, code  string
	cause, advice string
}{
	{
		"insufficient authentication scopes", problem.CodeScope,
		"Google: the token's scopes do not include the Healthcare API",
		"correct or remove Scope. A VM or a GKE node pool needs the access scope cloud-platform or cloud-healthcare; stop the VM to change its scopes",
	},
	{
		"has not been used in project", problem.CodeScope,
		"Google: the Cloud Healthcare API is not enabled in the project", "enable the API, and wait a few minutes",
	},
	{
		"not authorized to perform: medical-imaging", problem.CodeScope,
		"AWS: no IAM policy allows this request for the role or user", "allow these actions on the data store: medical-imaging:SearchDICOM*, GetDICOM* and StoreDICOM*",
	},
	{
		"signature we calculated does not match", problem.CodeCredentials,
		"AWS: the secret access key does not match the access key id", "correct SecretAccessKey, or the keys in the AWS profile",
	},
}

// rejectionProblem consumes a final response that rejects the request, and returns the problem that
// replaces it. Orthanc must not see the original status, because it would ask its own user for a
// password.
func (u *upstreamRequest) rejectionProblem(resp *http.Response) *problem.Problem {
	f := u.explainRejection(resp)
	u.up.nameDroppedHeaders(f, u.req)
	return f
}

// explainRejection derives the cause of a rejection from its status and its body.
func (u *upstreamRequest) explainRejection(resp *http.Response) *problem.Problem {
	body := readErrorBody(resp)
	remoteErr := provider.WordsOf(resp.Header, body, provider.NewScrubber(u.transfer.credentials.secrets()...))
	f := &problem.Problem{
		Code: problem.CodeCredentials, Side: problem.SideArchive, RemoteError: remoteErr, SafeSummary: safeSummary(remoteErr),
		Status: http.StatusBadGateway, RemoteStatus: resp.StatusCode, Result: problem.ResultRefused,
	}
	advice := adviceForToken(u.token.Reveal())
	f.Message = fmt.Sprintf("server %q responded with %d (%s)", u.up.Name, resp.StatusCode, http.StatusText(resp.StatusCode))
	switch {
	case resp.StatusCode < http.StatusMultipleChoices:
		f.Message = fmt.Sprintf("server %q responded with %d and a web page, probably a login page, instead of DICOM", u.up.Name, resp.StatusCode)
		f.SetCause(causeLogin, hintLoginProxy, advice.checkClaims)
	case isRedirect(resp.StatusCode):
		return u.explainForeignRedirect(resp, f)
	case resp.StatusCode == http.StatusProxyAuthRequired:
		f.Code = problem.CodeConnection
		f.SetCause(netutil.ParseProxyAuth(resp.Header).Hint())
	case lacksSubscriptionKey(remoteErr):
		f.SetCause("Azure API Management in front of the archive received no valid subscription key",
			`ask the archive's operator for the subscription key, and add it to this server's settings: "HttpHeaders": {"Ocp-Apim-Subscription-Key": "..."}`)
	case remoteErr.Code == "insufficient_scope": // RFC 6750, 3.1
		f.Code = problem.CodeScope
		f.SetCause("the token lacks a scope that the archive requires", "set Scope to the value that the archive requires, and grant that scope to the client at the identity provider")
	case resp.StatusCode == http.StatusUnauthorized && jwt.ClockLag(u.token.Reveal(), resp.Header) > 0:
		f.SetCause("the archive's clock is behind the identity provider's, so a new token is not valid at the archive yet",
			"enable time synchronization (NTP) on the archive and on the identity provider, or let the archive allow for clock skew when it checks tokens",
			"if the archive already allows for that, "+advice.checkClaims)
	case resp.StatusCode == http.StatusUnauthorized, hasInvalidTokenCode(remoteErr): // Envoy uses 403 for a wrong audience.
		u.explainInvalidToken(f)
	case string(bytes.TrimSpace(body)) == wildFlyForbiddenPage:
		f.Code = problem.CodeScope
		f.SetCause(causeRole, advice.assignRole, `by default, dcm4chee requires the realm role "auth"`, advice.ifRoleIsAssigned)
	case isHTMLPage(resp.Header, body):
		f.Code = problem.CodeScope
		f.SetCause("the response is an HTML page, so a firewall or a login proxy in front of the archive has probably blocked the request",
			"ask the archive's operator which firewall rule has blocked the request, for example one for the IP address, the User-Agent or the size of uploads",
			"if it is a login page, "+hintLoginProxy, "if the page comes from the archive itself, "+advice.assignRole)
	default:
		f.Code = problem.CodeScope
		f.SetCause(causeRole, advice.assignRole, advice.ifRoleIsAssigned)
	}
	f.Explain(u.transfer.exceededLimit(u.req))
	text := strings.ToLower(remoteErr.Description + remoteErr.Body)
	for _, r := range cloudRejections {
		if strings.Contains(text, r.phrase) {
			f.Code = r.code
			f.SetCause(r.cause, r.advice)
			break
		}
	}
	return f
}

// explainInvalidToken sets the cause of a rejected token. Some archives, such as those behind nginx, check the
// token only after they have read the whole upload.
func (u *upstreamRequest) explainInvalidToken(f *problem.Problem) {
	if u.transfer.operation == dicomweb.OpStore && !u.token.Valid() {
		transfers.ExplainExpiredToken(f)
	} else {
		advice := adviceForToken(u.token.Reveal())
		f.SetCause(causeToken, advice.notAccepted...)
		f.Mentions = advice.mentions
	}
}

// hasInvalidTokenCode reports whether an error response has the code invalid_token. The challenge is
// searched too, because a code in the body takes precedence in w.Code.
func hasInvalidTokenCode(w provider.Words) bool {
	return w.Code == "invalid_token" || strings.Contains(w.Challenge, `error="invalid_token"`)
}

// lacksSubscriptionKey recognizes the 401 that Azure API Management sends for a missing or wrong
// subscription key. That error has nothing to do with the token.
func lacksSubscriptionKey(w provider.Words) bool {
	return strings.Contains(strings.ToLower(w.Description), "subscription key") ||
		strings.HasPrefix(w.Challenge, "AzureApiManagementKey ")
}

// explainForeignRedirect explains a redirect to a place where the token must not be sent, usually a
// login page. It completes f, or returns another problem if the server seems to have changed only
// its scheme or port.
func (u *upstreamRequest) explainForeignRedirect(resp *http.Response, f *problem.Problem) *problem.Problem {
	to, err := resp.Location()
	if err != nil {
		return u.unfollowedRedirectProblem(resp, "the redirect has no valid Location header")
	}
	base := u.movedBaseURL(to)
	if strings.EqualFold(to.Hostname(), u.up.URL.Hostname()) && (base != nil || to.Scheme != u.up.URL.Scheme) {
		return u.unfollowedRedirectProblem(resp, "the new address has a different scheme (http or https) or port than Url, so the token must not be sent there")
	}
	f.RedirectTarget = u.targetForCaller(to)
	f.Message = fmt.Sprintf("server %q responded with a %d redirect to %s, probably a login page; the token is not sent there",
		u.up.Name, resp.StatusCode, u.originForLog(to))
	f.SetCause(causeLogin, hintLoginProxy, adviceForToken(u.token.Reveal()).checkClaims)
	if base != nil {
		u.adviseNewURL(f, "if the server has moved, set Url to ", base, hintLoginProxy)
	}
	return f
}

// unfollowedRedirectProblem describes a redirect that was not followed for the given reason.
func (u *upstreamRequest) unfollowedRedirectProblem(resp *http.Response, reason string) *problem.Problem {
	f := &problem.Problem{
		Code: problem.CodeConnection, Side: problem.SideArchive, Hints: []string{"set Url to the server's actual address"},
		Message: fmt.Sprintf("the archive responded with a %d redirect, which was not followed: %s", resp.StatusCode, reason),
		Status:  http.StatusBadGateway, RemoteStatus: resp.StatusCode, Result: problem.ResultRedirect,
	}
	to, err := resp.Location()
	if err != nil {
		return f
	}
	f.Message += "; it leads to " + u.originForLog(to)
	f.RedirectTarget = u.targetForCaller(to)
	if base := u.movedBaseURL(to); base != nil {
		u.adviseNewURL(f, "set Url to ", base)
	}
	return f
}

// adviseNewURL sets advice that names the archive's new base URL. If the new path differs from the
// configured path, only the caller sees it, because it may identify a patient.
func (u *upstreamRequest) adviseNewURL(f *problem.Problem, prefix string, base *url.URL, more ...string) {
	if hint := prefix + u.targetForCaller(base); base.Path == strings.TrimRight(u.up.URL.EscapedPath(), "/")+"/" {
		f.Hints = append([]string{hint}, more...)
	} else {
		f.CallerOnlyHint, f.Hints = hint, append([]string{prefix + "its new address"}, more...)
	}
}

// maxTargetLength limits a redirect target in messages, in characters.
const maxTargetLength = 300

// originForLog returns the redacted origin of a redirect target. The path is left out because it
// may identify a patient.
func (u *upstreamRequest) originForLog(to *url.URL) string {
	return provider.NewScrubber(append(identifiersIn(u.transfer.target), u.transfer.credentials.secrets()...)...).Clean(netutil.Origin(to), maxTargetLength)
}

// targetForCaller returns a redirect target without secrets and without its query, which holds the
// state of a login proxy.
func (u *upstreamRequest) targetForCaller(to *url.URL) string {
	target := url.URL{Scheme: to.Scheme, Host: to.Host, Path: to.Path}
	return provider.NewScrubber(u.transfer.credentials.secrets()...).Clean(target.String(), maxTargetLength)
}

// movedBaseURL returns the new base URL if a redirect moves the whole service, that is, if its
// target ends with the path that was requested below the old base URL. Otherwise it returns nil.
func (u *upstreamRequest) movedBaseURL(to *url.URL) *url.URL {
	rest := strings.TrimPrefix(u.transfer.target.EscapedPath(), strings.TrimRight(u.transfer.base.EscapedPath(), "/")+"/")
	base, ok := strings.CutSuffix(to.EscapedPath(), "/"+rest)
	if !ok || rest == "" {
		return nil
	}
	return &url.URL{Scheme: to.Scheme, Host: to.Host, Path: base + "/"}
}

// isRedirect reports whether libcurl might follow a response with this status. It would do so
// without the token, and it cannot rewind an upload, so such responses are never forwarded. A 304
// is not a redirect: it has no Location, and responds to the caller's own conditional request.
func isRedirect(status int) bool {
	return status >= 300 && status < 400 && status != http.StatusNotModified
}
