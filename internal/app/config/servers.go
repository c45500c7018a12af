package config

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"orthanc-oauth/internal/netx/netutil"
)

// Server is one DICOMweb server and how to obtain its tokens. Fields with the key "-" are
// read only for a client.
type Server struct {
	Name           string    // safe in a URL path
	URL            string    `key:"Url"` // absolute, http or https
	TokenEndpoint  string    `key:"-"`   // absolute, https or on loopback
	Discovery      Discovery // where TokenEndpoint names the provider and is not the endpoint
	ClientID       string    `key:"-"`
	ClientSecret   SecretRef
	Scope          string
	Audience       string
	Resource       string
	EndpointParams Params
	AuthStyle      string // as in package provider
	Proof          Proof
	Account        Account
	RefreshBuffer  time.Duration `key:"TokenRefreshBufferSeconds"`
	VerifySSL      VerifySSL
	TokenVerifySSL VerifySSL // of the token endpoint; VerifySSL unless told
	LegacyTLS      bool      // the DICOMweb server is from before 2015
	Certificate    ClientCertificate
	Headers        Headers // of every request to URL
	SendRequestID  bool    `key:"SendRequestId"` // to URL, in X-Request-Id
	DICOMweb       DICOMweb
	Timeout        time.Duration // of a whole transfer, registered with DICOMweb
	Silence        time.Duration // how long a transfer may move no byte; 0 for the default
	Provider       string        `key:"ProviderType"` // detected or configured: "generic", "keycloak", "azure", "aws"; all plain token endpoints
	Resilience     Resilience
	Budget         Budget
}

// readServers reads the enabled servers, and remembers the names of the others.
func readServers(c *checker, cfg *Config, at place, servers []element) {
	seen := map[string]bool{}
	for _, e := range servers {
		checkName(c, e.at.at("Name"), e.at.server, seen)
		if e.take("Mode") == "direct" {
			c.refuse(e.at.at("Mode"), InvalidValue, "\"direct\": %s", noDirect)
		}
		if e.take("Enabled") == false {
			cfg.Disabled = append(cfg.Disabled, e.at.server)
		} else {
			cfg.Servers = append(cfg.Servers, readServer(c, cfg, e))
		}
	}
	if len(cfg.Servers) == 0 {
		c.warn(at, "has no enabled server: nothing to do")
	}
}

// serverNamed returns the server of a name, or nil.
func serverNamed(servers []Server, name string) *Server {
	if i := slices.IndexFunc(servers, func(s Server) bool { return s.Name == name }); i >= 0 {
		return &servers[i]
	}
	return nil
}

// serverName is safe in a URL path, where a slash or dot segment would name another route,
// and short enough for metrics and tables.
var serverName = regexp.MustCompile(`^[\w-]([\w. -]{0,62}[\w.-])?$`)

func checkName(c *checker, at place, name string, seen map[string]bool) {
	if c.require(at, name) && !serverName.MatchString(name) {
		c.invalid(at, brief(name), serverSchema.Properties["Name"].allowed())
	}
	if seen[name] {
		c.refuse(at, InvalidValue, "two servers have this name; each needs one of its own")
	}
	seen[name] = name != ""
}

// defaultSilence is how long the data path lets a transfer move no byte by default.
const defaultSilence = 5 * time.Minute

// silence returns how long a sidecar's transfers may move no byte. A server's Timeout can
// only lengthen this limit: sidecars of version 1.0.0 ignored Timeout, so their files may
// hold a value that is too small for the archive.
func (p Proxy) silence() time.Duration {
	if p.Limited {
		return p.Timeout
	}
	return defaultSilence
}

// readServer reads what a server's kind of provider needs. What is left belongs to another kind.
func readServer(c *checker, cfg *Config, e element) Server {
	if !readWorkload(c, e) {
		return Server{}
	}
	s := Server{Timeout: cfg.Proxy.Timeout}
	limited := e.has("Timeout")
	e.decode(&s)
	e.decode(&s.DICOMweb)
	if s.DICOMweb.ChunkedTransfers == nil && s.IsHealthImaging() { // it wants to know an upload's length
		s.DICOMweb.ChunkedTransfers = new(bool)
	}
	switch {
	case limited && c.opts.Sidecar:
		s.Silence = max(s.Timeout, cfg.Proxy.silence())
	case limited || cfg.Proxy.Limited:
		s.Silence = s.Timeout
	}
	if s.IsAccount() {
		readAccount(c, e, &s)
	} else {
		readClient(c, e, &s, cfg.Backend != BackendMemory)
	}
	s.EndpointParams = readParams(c, e.part("EndpointParams"))
	s.VerifySSL = readVerifySSL(c, e, "VerifySSL")
	s.Certificate = readCertificate(c, e)
	s.Headers = readHeaders(c, e.part("HttpHeaders"))
	s.Resilience = readResilience(c, e.part("ResilienceConfig"))
	e.part("TokenBudget").decode(&s.Budget)
	s.TokenVerifySSL = s.VerifySSL
	if e.has("TokenVerifySSL") {
		s.TokenVerifySSL = readVerifySSL(c, e, "TokenVerifySSL")
	}
	c.useless(e, "ProviderType", s.Provider, e.keys()...)
	s.check(c, e.at)
	return s
}

// readClient reads what a client is known by at a token endpoint.
func readClient(c *checker, e element, s *Server, shared bool) {
	readTenant(c, e, s)
	s.TokenEndpoint, s.Discovery = readEndpoint(c, e)
	c.needed(e, "ClientId")
	s.ClientID, _ = e.text("ClientId")
	readProof(c, e, s)
	if s.hasSecret() {
		s.ClientSecret = clientSecret(c, e, shared)
	}
	c.useless(e, "AuthStyle", s.AuthStyle, secretKeys...)
	s.checkProof(c, e.at)
}

func (s *Server) check(c *checker, at place) {
	if s.LegacyTLS {
		c.warnUnsafe(at.at("LegacyTLS"), "is true: whoever gets the server's key later can read what was recorded before; renew the server instead")
	}
	switch u, ok := baseURL(s.URL); {
	case !c.require(at.at("Url"), s.URL):
	case !ok || u.RawQuery != "" || u.ForceQuery:
		c.invalid(at.at("Url"), showURL(s.URL), serverSchema.Properties["Url"].allowed())
	case u.Scheme == "http" && !netutil.IsLoopback(u.Hostname()):
		c.warnUnsafe(at.at("Url"), "is http: tokens and images travel in the clear; use https")
	}
	if s.TokenEndpoint != "" { // an account has none
		s.checkEndpoint(c, at)
	}
	if !scopes.MatchString(s.Scope) {
		c.invalid(at.at("Scope"), brief(s.Scope), "scopes separated by single spaces")
	}
	if strings.ContainsFunc(s.ClientID, unicode.IsControl) {
		c.invalid(at.at("ClientId"), brief(s.ClientID), "a string without control characters")
	}
	if s.AuthStyle == "basic_raw" && strings.Contains(s.ClientID, ":") {
		c.refuse(at.at("AuthStyle"), InvalidValue, "found \"basic_raw\", which ends a client id at its colon; use basic or post")
	}
}

// Discovery is how a provider's token endpoint is found.
type Discovery int

// The kinds of discovery.
const (
	NoDiscovery Discovery = iota // it is configured
	ByIssuer                     // OpenID Connect
	ByFHIR                       // SMART, by the base of a FHIR server
	BySMART                      // the same, by the document itself
)

const smartPath = "/.well-known/smart-configuration"

// readEndpoint returns the one key that leads to the token endpoint, in its place: what
// names the provider names its tokens as well, wherever it moves the endpoint.
func readEndpoint(c *checker, e element) (endpoint string, d Discovery) {
	keys := []string{"TokenEndpoint", "Issuer", "FhirBase", "SmartConfiguration"} // by Discovery
	given := c.count(e, keys...)
	i := max(0, slices.IndexFunc(keys, e.has))
	if given == 0 || e.has(keys[i]) {
		c.needed(e, keys[i])
	}
	endpoint, _ = e.text(keys[i])
	if d = Discovery(i); d == BySMART && endpoint != "" && !strings.HasSuffix(endpoint, smartPath) {
		c.invalid(e.at.at(keys[i]), showURL(endpoint), "a URL that ends in "+smartPath+"; that of the server in front of it is FhirBase")
	}
	return endpoint, d
}

// weakSecret is the length below which guessing a secret from what is stored
// under keys derived from it is within reach. In memory nothing is stored that
// others see.
const weakSecret = 20

var secretKeys = []string{"ClientSecret", "ClientSecretFile", "ClientSecretEnv"}

func clientSecret(c *checker, e element, shared bool) (ref SecretRef) {
	if c.count(e, secretKeys...) == 0 {
		c.refuse(e.at, MissingKey, "one of %s is required", quoteAll(secretKeys))
	}
	if name, inEnv := e.text("ClientSecretEnv"); inEnv {
		ref = c.load(SecretRef{at: e.at.at("ClientSecretEnv"), env: name})
	} else {
		ref = c.secret(e, "ClientSecret")
	}
	if secret, err := ref.Load(); shared && err == nil && len(secret.Reveal()) < weakSecret {
		c.warnUnsafe(ref.at, "the client secret has fewer than %d characters; whoever reads the shared cache could guess it", weakSecret)
	}
	return ref
}

// checkEndpoint checks the token endpoint, which also tells the kind of provider.
func (s *Server) checkEndpoint(c *checker, at place) {
	endpoint, ok := endpointURL(s.TokenEndpoint)
	if s.Provider == "auto" && ok {
		s.Provider = detect(endpoint)
	}
	switch {
	case !ok:
		c.invalid(at.at("TokenEndpoint"), showURL(s.TokenEndpoint), serverSchema.Properties["TokenEndpoint"].allowed())
	case s.Provider == GoogleAccounts:
		c.refuse(at.at("TokenEndpoint"), InvalidValue,
			"found Google's: Google has no client-secret grant; set ProviderType \"google\" and ServiceAccountFile")
	case s.Provider == "azure" && strings.Contains(endpoint.Path, "/v2.0/") && !strings.HasSuffix(s.Scope, "/.default"):
		c.warn(at.at("Scope"), "Entra ID's v2.0 endpoint wants a scope that ends in \"/.default\"")
	}
}

// detect compares host names by suffix, at a dot: idp.lawsonhospital.org is not AWS.
func detect(endpoint *url.URL) string {
	host := strings.ToLower(strings.TrimSuffix(endpoint.Hostname(), "."))
	under := func(domain string) bool { return host == domain || strings.HasSuffix(host, "."+domain) }
	switch {
	case under("login.microsoftonline.com"), under("login.microsoftonline.us"), under("login.partner.microsoftonline.cn"):
		return "azure"
	case under("amazoncognito.com"):
		return "cognito"
	case under("oauth2.googleapis.com"):
		return "google"
	case strings.Contains(endpoint.Path, "/realms/"):
		return "keycloak"
	}
	return "generic"
}

// scopes follows RFC 6749, section 3.3: printable ASCII without " and \.
var scopes = regexp.MustCompile(`^([!#-\[\]-~]+( [!#-\[\]-~]+)*)?$`)

// readParams refuses parameters that have keys of their own: two values of
// one would be sent, and which one counts is the provider's choice.
func readParams(c *checker, e element) Params {
	own := map[string]string{
		"client_id": "ClientId", "client_secret": "ClientSecret", "scope": "Scope",
		"audience": "Audience", "resource": "Resource", "grant_type": "",
	}
	at, all := e.at, url.Values{}
	for _, name := range e.keys() {
		switch key, taken := own[name]; {
		case name == "":
			c.refuse(at, InvalidValue, "found a parameter without a name")
		case taken && key == "":
			c.refuse(at.at(name), InvalidValue, "is always \"client_credentials\"; remove it")
		case taken:
			c.refuse(at.at(name), InvalidValue, "has a key of its own: %q", key)
		}
		all[name] = texts(e.take(name))
	}
	return Params{&all}
}
