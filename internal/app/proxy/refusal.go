package proxy

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/tokens/provider"
)

// What is listened to of a refusal: more than any reason takes, and no longer than
// a caller notices. A body may drip, or never end.
const (
	maxErrorBodyBytes = 64 << 10
	errorBodyTimeout  = 2 * time.Second
)

// readErrorResponse ends an answer that the caller does not get, and returns what it says, without
// anything that was sent.
func (x *upstreamRequest) readErrorResponse(resp *http.Response) provider.Words {
	return provider.WordsOf(resp.Header, readErrorBody(resp), provider.NewScrubber(x.secrets...))
}

// The codes of a refusal (RFC 6750, 3.1), and what a server may complain of in a token.
var (
	bearerErrorCodes   = []string{"invalid_token", "insufficient_scope", "invalid_request"}
	tokenErrorKeywords = []string{"expired", "not yet valid", "audience", "issuer", "signature", "scope", "role"}
)

// safeSummary returns what is known in advance of a server's words.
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

func readErrorBody(resp *http.Response) []byte {
	defer resp.Body.Close()
	if e := resp.Header.Get("Content-Encoding"); e != "" && e != "identity" {
		return nil
	}
	cutoff := time.AfterFunc(errorBodyTimeout, func() { resp.Body.Close() })
	defer cutoff.Stop()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBodyBytes)) // what came is what is heard
	return body
}

// minIdentifierLength is the length from which a part of a request is cut out of a log.
// Shorter ones are in every word.
const minIdentifierLength = 3

// identifiersIn returns what a request names: the segments of its path and the values of
// its query, which may be a patient's.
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
		if strings.Trim(segment, "abcdefghijklmnopqrstuvwxyz-") != "" { // "studies" is nobody
			add(segment)
		}
	}
	for pair := range strings.FieldsFuncSeq(target.RawQuery, func(r rune) bool { return r == '&' || r == ';' }) {
		_, value, _ := strings.Cut(pair, "=")
		add(value)
	}
	return parts
}

// The hints that several refusals share.
const (
	hintTrust      = "check that the server trusts this identity provider, and that Scope, Audience and Resource are what it expects of a token"
	hintLoginProxy = "let the login proxy in front of the archive accept bearer tokens (oauth2-proxy: --skip-jwt-bearer-tokens), or set Url to the DICOMweb service behind it"
)

// causeLogin is about a guard that expects people with browsers.
const causeLogin = "a login page came in place of DICOM: a proxy in front of the archive does not accept the token"

// cloudRejections is a constant: what clouds say, in lower case, where a refusal has another cause
// than its status stands for.
var cloudRejections = []struct {
	phrase, code string
	*problem.Trouble
}{
	{"insufficient authentication scopes", problem.CodeScope, archiveProblem(
		"Google: the token's scopes leave out the Healthcare API",
		"correct Scope, or leave it out. A VM, or a node pool of GKE, needs the access scope cloud-platform or cloud-healthcare; a VM has to be stopped for it",
	)},
	{"has not been used in project", problem.CodeScope, archiveProblem(
		"Google: the Cloud Healthcare API is not enabled in the project", "enable it, and wait some minutes",
	)},
	{"not authorized to perform: medical-imaging", problem.CodeScope, archiveProblem(
		"AWS: no policy allows this to the role or user", "allow it on the data store: medical-imaging:SearchDICOM*, GetDICOM* and StoreDICOM*",
	)},
	{"signature we calculated does not match", problem.CodeCredentials, archiveProblem(
		"AWS: the secret does not belong to the access key", "correct SecretAccessKey, or the profile",
	)},
}

// rejectionProblem is a final answer of the remote's that refuses the request. Orthanc must
// not see it as such: it would ask its own user for a password.
func (x *upstreamRequest) rejectionProblem(resp *http.Response) *problem.Trouble {
	f := x.explainRejection(resp)
	x.up.nameDroppedHeaders(f, x.req)
	return f
}

// explainRejection derives the cause of a refusal from its status and its body.
func (x *upstreamRequest) explainRejection(resp *http.Response) *problem.Trouble {
	remoteErr := x.readErrorResponse(resp)
	f := &problem.Trouble{
		Code: problem.CodeCredentials, Half: problem.Archive, Words: remoteErr, Gist: safeSummary(remoteErr),
		Status: http.StatusBadGateway, Remote: resp.StatusCode, Result: "refused",
	}
	f.Message = fmt.Sprintf("server %q answered %d (%s)", x.up.Name, resp.StatusCode, http.StatusText(resp.StatusCode))
	switch {
	case resp.StatusCode < http.StatusMultipleChoices:
		f.Message = fmt.Sprintf("server %q answered %d with a web page, probably a login page, in place of DICOM", x.up.Name, resp.StatusCode)
		f.Say(causeLogin, hintLoginProxy, hintTrust)
	case isRedirect(resp.StatusCode):
		return x.explainForeignRedirect(resp, f)
	case resp.StatusCode == http.StatusProxyAuthRequired:
		f.Code = problem.CodeConnection
		f.Say("an HTTP proxy on the way to the archive requires credentials", "check Orthanc's HttpProxy")
	case lacksSubscriptionKey(remoteErr):
		f.Say("Azure API Management in front of the archive got no valid subscription key",
			`ask the API's owner for the key, and set it for this server: "HttpHeaders": {"Ocp-Apim-Subscription-Key": "..."}`)
	case remoteErr.Code == "insufficient_scope": // RFC 6750, 3.1
		f.Code = problem.CodeScope
		f.Say("the token lacks a scope that the archive requires", "set Scope to what the archive requires, and allow that scope to the client at the identity provider")
	case resp.StatusCode == http.StatusUnauthorized:
		f.Say("the archive does not accept the token", hintTrust)
	default:
		f.Code = problem.CodeScope
		f.Say("the client lacks a permission at the archive, usually a role",
			"assign it there (Azure: DICOM Data Owner or DICOM Data Reader; Google: Healthcare DICOM Editor or Viewer), and wait some minutes", "check Scope")
	}
	f.Because(x.transfer.exceededLimit(x.req))
	text := strings.ToLower(remoteErr.Description + remoteErr.Body)
	for _, r := range cloudRejections {
		if strings.Contains(text, r.phrase) {
			f.Code = r.code
			f.Say(r.Cause, r.Do...)
			break
		}
	}
	return f
}

// lacksSubscriptionKey knows the 401 of Azure API Management's own, which is not about
// the token.
func lacksSubscriptionKey(w provider.Words) bool {
	return strings.Contains(strings.ToLower(w.Description), "subscription key") ||
		strings.HasPrefix(w.Challenge, "AzureApiManagementKey ")
}

// explainForeignRedirect is a redirect to where the token must not go, as a guard sends to its
// login page.
func (x *upstreamRequest) explainForeignRedirect(resp *http.Response, f *problem.Trouble) *problem.Trouble {
	to, err := resp.Location()
	if err != nil {
		return x.unfollowedRedirectProblem(resp, "it names no usable location")
	}
	base := x.movedBaseURL(to)
	if strings.EqualFold(to.Hostname(), x.up.URL.Hostname()) && (base != nil || to.Scheme != x.up.URL.Scheme) {
		return x.unfollowedRedirectProblem(resp, "the token must not go to another scheme or port")
	}
	f.Target = x.targetForCaller(to)
	f.Message = fmt.Sprintf("server %q answered %d to %s, probably a login page; the token is not sent there",
		x.up.Name, resp.StatusCode, x.originForLog(to))
	f.Say(causeLogin, hintLoginProxy, hintTrust)
	if base != nil {
		x.adviseNewURL(f, "if the server has moved, set Url to ", base, hintLoginProxy)
	}
	return f
}

// unfollowedRedirectProblem is a redirect to where the token may not go, or the body cannot.
func (x *upstreamRequest) unfollowedRedirectProblem(resp *http.Response, reason string) *problem.Trouble {
	f := &problem.Trouble{
		Code: problem.CodeConnection, Half: problem.Archive, Do: []string{"set Url to the server's actual address"},
		Message: fmt.Sprintf("the DICOMweb server answered %d, which was not followed: %s", resp.StatusCode, reason),
		Status:  http.StatusBadGateway, Remote: resp.StatusCode, Result: "redirect",
	}
	to, err := resp.Location()
	if err != nil {
		return f
	}
	f.Message += "; it leads to " + x.originForLog(to)
	f.Target = x.targetForCaller(to)
	if base := x.movedBaseURL(to); base != nil {
		x.adviseNewURL(f, "set Url to ", base)
	}
	return f
}

// adviseNewURL tells where a service is now. Of a path that is not the configured one only the
// caller is told: it may name a patient.
func (x *upstreamRequest) adviseNewURL(f *problem.Trouble, prefix string, base *url.URL, more ...string) {
	if hint := prefix + x.targetForCaller(base); base.Path == strings.TrimRight(x.up.URL.EscapedPath(), "/")+"/" {
		f.Do = append([]string{hint}, more...)
	} else {
		f.Aside, f.Do = hint, append([]string{prefix + "its new address"}, more...)
	}
}

// maxTargetLength bounds what is shown of a redirect's target, in characters.
const maxTargetLength = 300

// originForLog is what a log may hold of a target: its path may name a patient.
func (x *upstreamRequest) originForLog(to *url.URL) string {
	return provider.NewScrubber(append(identifiersIn(x.transfer.target), x.secrets...)...).Clean(netutil.Origin(to), maxTargetLength)
}

// targetForCaller is what the caller sees of a target: not its query, which is a state
// of the guard's.
func (x *upstreamRequest) targetForCaller(to *url.URL) string {
	shown := url.URL{Scheme: to.Scheme, Host: to.Host, Path: to.Path}
	return provider.NewScrubber(x.secrets...).Clean(shown.String(), maxTargetLength)
}

// movedBaseURL returns the Url that a redirect of a whole service tells: the target with
// what was asked for below Url taken off its end. It is nil for any other redirect.
func (x *upstreamRequest) movedBaseURL(to *url.URL) *url.URL {
	rest := strings.TrimPrefix(x.transfer.target.EscapedPath(), strings.TrimRight(x.transfer.base.EscapedPath(), "/")+"/")
	base, ok := strings.CutSuffix(to.EscapedPath(), "/"+rest)
	if !ok || rest == "" {
		return nil
	}
	return &url.URL{Scheme: to.Scheme, Host: to.Host, Path: base + "/"}
}

// isRedirect reports whether libcurl could follow the answer. It would do so
// without our token, and cannot rewind a STOW, so none of these passes. 304
// carries no Location and answers a condition of the caller's own.
func isRedirect(status int) bool {
	return status >= 300 && status < 400 && status != http.StatusNotModified
}
