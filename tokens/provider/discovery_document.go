package provider

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/hint"
)

// Metadata is the part of a provider's discovery document that describes its token endpoint.
type Metadata struct {
	TokenEndpoint string
	Issuer        string // exactly as the provider states it
	// AuthMethods and Algorithms list what the provider supports, by their OAuth and JOSE names,
	// such as private_key_jwt and RS384. They are empty if the document does not say.
	AuthMethods []string
	Algorithms  []string // for signing assertions
}

// Style returns the auth style to use if style is configured. It narrows AuthAuto to the methods
// that the provider supports. If the provider accepts no plain client secret, Style returns an
// error that says so, which the provider's refusals seldom do.
func (m Metadata) Style(style AuthStyle) (AuthStyle, error) {
	basic, post := slices.Contains(m.AuthMethods, "client_secret_basic"), slices.Contains(m.AuthMethods, "client_secret_post")
	switch {
	case style != "" && style != AuthAuto, len(m.AuthMethods) == 0, basic:
		return style, nil
	case post:
		return AuthPost, nil
	}
	return "", hintedError{fmt.Errorf("the identity provider does not accept a plain client secret, only these methods: %s",
		strings.Join(m.AuthMethods[:min(len(m.AuthMethods), 8)], ", ")), hintAuthMethod}
}

// wireMetadata holds the fields that are read from a discovery document (OpenID Connect Discovery,
// 3; SMART App Launch, well-known/smart-configuration; RFC 8705, 5). A list of the wrong type
// counts as empty.
type wireMetadata struct {
	Issuer        json.RawMessage `json:"issuer"`
	TokenEndpoint json.RawMessage `json:"token_endpoint"`
	AuthMethods   json.RawMessage `json:"token_endpoint_auth_methods_supported"`
	Algorithms    json.RawMessage `json:"token_endpoint_auth_signing_alg_values_supported"`
	Aliases       json.RawMessage `json:"mtls_endpoint_aliases"`
}

// metadataSource is the location of a discovery document.
type metadataSource struct {
	url     *url.URL
	setting string // the setting that configures it, for messages
	issuer  string // the issuer that the document must state; "" for SMART, where the issuer means something else
}

// Paths of the discovery documents, relative to the issuer or the FHIR base URL.
const (
	openIDPath = "/.well-known/openid-configuration"
	smartPath  = "/.well-known/smart-configuration"
)

// newMetadataSource returns the source for an OpenID issuer or, if issuer is empty, for a FHIR
// server.
func newMetadataSource(issuer, fhirBase string, policy httpPolicy) (metadataSource, error) {
	s, base, path := metadataSource{setting: "Issuer", issuer: issuer}, issuer, openIDPath
	if issuer == "" {
		s.setting, base, path = "FhirBase", fhirBase, smartPath
		if strings.HasSuffix(fhirBase, smartPath) {
			s.setting = "SmartConfiguration"
		}
	}
	if issuer != "" && fhirBase != "" {
		return s, errors.New("both Issuer and FhirBase are set; remove one of them")
	}
	u, err := parseEndpoint(s.setting, strings.TrimSuffix(strings.TrimSuffix(base, path), "/")+path, policy)
	if err == nil && u.RawQuery != "" {
		err = errors.New(s.setting + " must not contain a query string")
	}
	s.url = u
	return s, err
}

// These are the hints for a discovery document that cannot be used.
var (
	hintOtherIssuer        = hint.New("the setting Issuer differs from the identity provider's own name", "if this is the right provider, replace Issuer with TokenEndpoint, and copy the token_endpoint from the discovery document. Or set Issuer to the name in the error, which works only if that address has a discovery document too (not with Azure AD B2C)")
	hintDiscoveredEndpoint = hint.New("the identity provider's discovery document names no usable token endpoint", "correct the provider's public https URL, or set TokenEndpoint instead of Issuer, FhirBase or SmartConfiguration")
	hintAuthMethod         = hint.New("the identity provider does not accept a plain client secret", "use one of the methods in the error: for private_key_jwt, set PrivateKeyFile instead of the secret, and for others, set AuthStyle")
)

// parseDocument parses and validates a discovery document. If mutualTLS is set, it prefers the
// endpoint for clients with a TLS certificate.
func (s metadataSource) parseDocument(body []byte, mutualTLS bool) (*Metadata, error) {
	var w, alias wireMetadata
	if !looksLikeJSONObject(body) || json.Unmarshal(body, &w) != nil {
		return nil, errNoJSON
	}
	// The standard requires an exact match, but a differing trailing slash is harmless.
	issuer := jsonStringOrEmpty(w.Issuer)
	if s.issuer != "" && strings.TrimSuffix(issuer, "/") != strings.TrimSuffix(s.issuer, "/") {
		return nil, hintedError{fmt.Errorf("the identity provider calls itself %.100q, but the setting Issuer is %q", issuer, s.issuer), hintOtherIssuer}
	}
	endpoint := jsonStringOrEmpty(w.TokenEndpoint)
	if _ = json.Unmarshal(w.Aliases, &alias); mutualTLS && jsonStringOrEmpty(alias.TokenEndpoint) != "" {
		endpoint = jsonStringOrEmpty(alias.TokenEndpoint)
	}
	if endpoint == "" {
		return nil, hintedError{errors.New("the identity provider's discovery document contains no token_endpoint"), hintDiscoveredEndpoint}
	}
	// A document never leads to less protection than its own address has.
	policy := refuseHTTP
	if s.url.Scheme == "http" && !netutil.IsLoopback(s.url.Hostname()) {
		policy = allowHTTP
	}
	u, err := parseEndpoint("the discovered token_endpoint", endpoint, policy)
	if err != nil {
		return nil, hintedError{err, hintDiscoveredEndpoint}
	}
	if s.url.Scheme == "https" && u.Scheme != "https" {
		return nil, hintedError{errors.New("the token_endpoint in the identity provider's discovery document does not use https"), hintDiscoveredEndpoint}
	}
	return &Metadata{TokenEndpoint: endpoint, Issuer: issuer, AuthMethods: parseStringList(w.AuthMethods, maxIdentifiers, isNonNumericIdentifier), Algorithms: parseStringList(w.Algorithms, maxIdentifiers, isNonNumericIdentifier)}, nil
}

// maxIdentifiers is more than the number of existing auth methods or algorithms.
const maxIdentifiers = 64

func isNonNumericIdentifier(s string) bool { return isIdentifier(s) && !isDigits(s) }
