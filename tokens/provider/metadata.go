package provider

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// Metadata is what a provider publishes of its token endpoint.
type Metadata struct {
	TokenEndpoint string
	Issuer        string // as the provider writes it
	// AuthMethods and Algorithms are what it takes, by the names of OAuth and JOSE:
	// client_secret_basic, private_key_jwt; RS384. Empty: it does not say.
	AuthMethods []string
	Algorithms  []string // of assertions
}

// Style returns how to authenticate where style is configured. Of auto it takes what the
// provider does not know, and says so where that leaves nothing: refusals seldom do.
func (m Metadata) Style(style AuthStyle) (AuthStyle, error) {
	basic, post := slices.Contains(m.AuthMethods, "client_secret_basic"), slices.Contains(m.AuthMethods, "client_secret_post")
	switch {
	case style != "" && style != AuthAuto, len(m.AuthMethods) == 0, basic:
		return style, nil
	case post:
		return AuthPost, nil
	}
	return "", fmt.Errorf("the provider says that it takes no client secret as such; set AuthStyle to one of what it takes: %s",
		strings.Join(m.AuthMethods[:min(len(m.AuthMethods), 8)], ", "))
}

// wireMetadata holds the fields that are read (OpenID Connect Discovery, 3; SMART App
// Launch, well-known/smart-configuration; RFC 8705, 5). What is no list of names is none.
type wireMetadata struct {
	Issuer        json.RawMessage `json:"issuer"`
	TokenEndpoint json.RawMessage `json:"token_endpoint"`
	AuthMethods   json.RawMessage `json:"token_endpoint_auth_methods_supported"`
	Algorithms    json.RawMessage `json:"token_endpoint_auth_signing_alg_values_supported"`
	Aliases       json.RawMessage `json:"mtls_endpoint_aliases"`
}

// metadataSource is where metadata comes from.
type metadataSource struct {
	url     *url.URL
	setting string // that names it
	issuer  string // which the document has to name; "" for SMART, whose issuer is another thing
}

// Where the documents are, below what names them.
const (
	openIDPath = "/.well-known/openid-configuration"
	smartPath  = "/.well-known/smart-configuration"
)

// newMetadataSource returns the source of an OpenID issuer, or else of a FHIR server.
func newMetadataSource(issuer, fhirBase string) (metadataSource, error) {
	s, base, path := metadataSource{setting: "Issuer", issuer: issuer}, issuer, openIDPath
	if issuer == "" {
		s.setting, base, path = "FhirBase", fhirBase, smartPath
		if strings.HasSuffix(fhirBase, smartPath) {
			s.setting = "SmartConfiguration"
		}
	}
	if issuer != "" && fhirBase != "" {
		return s, errors.New("both Issuer and FhirBase are set; one of them names the provider")
	}
	u, err := parseEndpoint(s.setting, strings.TrimSuffix(strings.TrimSuffix(base, path), "/")+path)
	if err == nil && u.RawQuery != "" {
		err = errors.New(s.setting + " holds a query")
	}
	s.url = u
	return s, err
}

// parseDocument reads a document. Mutual says that the client shows a certificate.
func (s metadataSource) parseDocument(body []byte, mutualTLS bool) (*Metadata, error) {
	var w, alias wireMetadata
	if !isObject(body) || json.Unmarshal(body, &w) != nil {
		return nil, errNoJSON
	}
	// The standard wants the same to the letter; that a slash at the end is missing
	// deceives nobody.
	issuer := jsonStringOrEmpty(w.Issuer)
	if s.issuer != "" && strings.TrimSuffix(issuer, "/") != strings.TrimSuffix(s.issuer, "/") {
		return nil, fmt.Errorf("the provider there calls itself %.100q, and Issuer is %q; if that is the right provider, set Issuer to its name", issuer, s.issuer)
	}
	endpoint := jsonStringOrEmpty(w.TokenEndpoint)
	if _ = json.Unmarshal(w.Aliases, &alias); mutualTLS && jsonStringOrEmpty(alias.TokenEndpoint) != "" {
		endpoint = jsonStringOrEmpty(alias.TokenEndpoint)
	}
	if endpoint == "" {
		return nil, errors.New("the document names no token_endpoint")
	}
	u, err := parseEndpoint("its token_endpoint", endpoint)
	if err != nil {
		return nil, err
	}
	if s.url.Scheme == "https" && u.Scheme != "https" {
		return nil, errors.New("its token_endpoint is not https")
	}
	return &Metadata{TokenEndpoint: endpoint, Issuer: issuer, AuthMethods: parseStringList(w.AuthMethods, maxIdentifiers, isName), Algorithms: parseStringList(w.Algorithms, maxIdentifiers, isName)}, nil
}

// maxIdentifiers is more than there are methods or algorithms.
const maxIdentifiers = 64

func isName(s string) bool { return isIdentifier(s) && !isDigits(s) }
