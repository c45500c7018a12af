package proxy

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// isFromOrthancClient reports whether a request comes from Orthanc's own HTTP client, through the
// plugin's private loopback port. Its headers were set by a job for the archive, and do not come
// from a user.
func (c *Config) isFromOrthancClient(r *http.Request) bool {
	return c.Realm == "" && r.Context().Value(http.ServerContextKey) != nil
}

// isIdentityHeader reports whether a header identifies the caller to Orthanc or to a reverse proxy
// in front of this proxy. Such headers are stripped: the archive needs only the token, and the
// archive's operator could use them to impersonate the caller. A key for a gateway in front of the
// archive is not an identity, and is forwarded.
func (c *Config) isIdentityHeader(header string) bool {
	lowercase := strings.ToLower(header) // The calls below then need not allocate.
	if c.isGatewayHeader(lowercase) {
		return false
	}
	name := normalizeHeader(lowercase)
	hasPrefix := func(known string) bool { return strings.HasPrefix(name, known) }
	return slices.Contains(identityHeaders[:], name) || slices.ContainsFunc(identityHeaderPrefixes[:], hasPrefix) || c.isTokenName(header)
}

// The names and name prefixes of the headers with which Orthanc's authorization plugin, reverse
// proxies and single sign-on systems identify a caller.
var (
	identityHeaders = [...]string{
		"cookie", "cookie2", "from", "referer", // A referring URL may contain a token.
		"token", "auth-token", "api-key", "user-token-key", // as in the manual of Orthanc's authorization plugin
		"x-user", "x-username", "x-email", "x-groups", "x-userinfo", "x-id-token", "x-access-token", "x-upn",
		"x-real-ip", "x-client-ip", "true-client-ip", "cf-connecting-ip",
		"client-cert", "x-client-cert", "x-client-dn", "x-arr-clientcert",
	}
	identityHeaderPrefixes = [...]string{
		"remote-", "x-remote-", "x-authenticated-", "x-webauth-", "x-auth-request-", "x-authentik-", "x-vouch-", "x-consumer-", "x-credential-",
		"x-ms-client-principal", "x-ms-token-", "x-amzn-oidc-", "x-goog-iap-", "x-goog-authenticated-", "cf-access-", "iv-", "sm-",
		"ssl-client", "x-ssl-client",
	}
)

// gatewayHeaders are forwarded by a sidecar although they look like a caller's credentials. Its
// callers send them for the archive, or for a gateway in front of the archive.
var gatewayHeaders = [...]string{"api-key", "cf-access-client-id", "cf-access-client-secret", "remote-aet"}

// isGatewayHeader reports whether a header is one of gatewayHeaders that may reach the
// archive: only through a sidecar, and not if the configuration names it as a user's token.
func (c *Config) isGatewayHeader(header string) bool {
	name := strings.ToLower(header)
	isToken := func(token string) bool { return normalizeHeader(token) == name }
	return c.Realm != "" && slices.Contains(gatewayHeaders[:], name) && !slices.ContainsFunc(c.tokenNames(), isToken)
}

// normalizeHeader returns a header's name in lower case and with "-" for "_", because CGI
// and its successors do not distinguish the two.
func normalizeHeader(header string) string {
	return strings.ReplaceAll(strings.ToLower(header), "_", "-")
}

// AddTokenNames extends Config.TokenNames. Names are never removed, because Orthanc's authorization
// plugin keeps using its old ones until Orthanc restarts. Calls must not overlap.
func (p *Proxy) AddTokenNames(names []string) {
	all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(p.cfg.tokenNames(), names))))
	p.cfg.extendedTokenNames.Store(&all)
}

func (c *Config) tokenNames() []string {
	if all := c.extendedTokenNames.Load(); all != nil {
		return *all
	}
	return c.TokenNames
}

func (c *Config) isTokenName(name string) bool {
	return slices.ContainsFunc(c.tokenNames(), func(known string) bool { return strings.EqualFold(known, name) })
}

// queryWithoutTokens returns the raw query of a request without the parameters that TokenNames
// lists. The rest is left byte for byte.
func (c *Config) queryWithoutTokens(r *http.Request) string {
	if len(c.tokenNames()) == 0 || c.isFromOrthancClient(r) {
		return r.URL.RawQuery
	}
	return strings.Join(slices.DeleteFunc(strings.Split(r.URL.RawQuery, "&"), func(argument string) bool {
		name, _, _ := strings.Cut(argument, "=")
		plain, err := url.QueryUnescape(name)
		return err == nil && c.isTokenName(plain)
	}), "&")
}
