// Package google obtains access tokens for Google Cloud, such as for the Cloud Healthcare API.
//
//	account, err := google.New(google.Config{
//		Credentials: provider.NewSecret(keyFileContent),
//	})
//	if err != nil {
//		return err
//	}
//	response, err := account.Fetch(ctx)
//
// It supports service account keys, users who signed in with gcloud, the service account of a
// Google Cloud machine, workload identity federation for machines elsewhere, and the impersonation
// of a service account.
//
// A [Provider] does not cache tokens. Use it as the provider of a source in package tokens to get
// caching and renewal.
package google

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/textfile"
	"orthanc-oauth/tokens/provider"
)

// DefaultScope grants access to the Cloud Healthcare API.
const DefaultScope = "https://www.googleapis.com/auth/cloud-healthcare"

// Config selects the account for which tokens are requested.
type Config struct {
	// Credentials is the content of a credential file from Google's console or from gcloud. If it
	// is empty, tokens come from the machine's metadata server.
	Credentials provider.Secret
	Scope       string // space-separated scopes; DefaultScope if empty

	Account      string // e-mail address of one of the machine's service accounts; the default account if empty
	MetadataHost string // like GCE_METADATA_HOST; 169.254.169.254 if empty

	// ReadFile reads the subject token for workload identity federation, if the platform writes it
	// to a file. It must return within seconds, even if the name refers to a pipe or a device.
	ReadFile  func(name string, limit int64) ([]byte, error)
	Transport http.RoundTripper // see provider.Config; requests for metadata never use its proxy
}

// Provider obtains the tokens of one account. It is safe for concurrent use.
type Provider struct {
	// The secrets live in these closures, which fmt prints only as addresses.
	fetch func(context.Context) (provider.Response, error)
	probe func(context.Context) error

	principal    string
	quotaProject string
	repeatWindow time.Duration
	hints        hintTable
}

// hintTable maps the OAuth error code of a refusal to advice for the operator. The key "" is for
// refusals without a code.
type hintTable map[string]hint.Hint

// hintKeyUnreachable is the key in a hintTable for a service that cannot be connected to.
const hintKeyUnreachable = "unreached"

// New validates cfg and returns a Provider. It sends no request.
func New(cfg Config) (*Provider, error) {
	cfg.Scope = cmp.Or(cfg.Scope, DefaultScope)
	if cfg.Credentials.IsZero() {
		return newMetadataProvider(cfg)
	}
	var f credentialFile
	if json.Unmarshal(textfile.Decode([]byte(cfg.Credentials.Reveal())), &f) != nil { // the error is dropped, because its text could contain a secret
		return nil, errors.New("google credentials: the file is not a JSON credential file from the Google Cloud console or gcloud; download or create it again, and use it unmodified")
	}
	if f.Type == "" && f.RefreshToken != "" {
		f.Type = "authorized_user" // as gcloud auth print-access-token writes it
	}
	sourceConfig, sourceFile := cfg, f
	if f.URL != "" {
		sourceConfig.Scope = "https://www.googleapis.com/auth/cloud-platform"
		if f.Caller != nil {
			sourceFile = *f.Caller
		}
	}
	p, err := newFromFile(sourceConfig, sourceFile)
	if err == nil && f.URL != "" {
		p, err = newImpersonatingProvider(cfg, f.impersonationConfig, p)
	}
	if err != nil {
		return nil, err
	}
	p.quotaProject = f.QuotaProject
	return p, nil
}

// newFromFile returns the Provider for the type of a credential file, without impersonation.
func newFromFile(cfg Config, f credentialFile) (*Provider, error) {
	switch f.Type {
	case "service_account":
		return newServiceAccountProvider(cfg, f)
	case "authorized_user":
		return newAuthorizedUserProvider(cfg, f)
	case "external_account":
		return newFederatedProvider(cfg, f)
	case "impersonated_service_account":
		return nil, errors.New("google credentials: source_credentials or service_account_impersonation_url is missing; use the unmodified file from gcloud")
	case "":
		return nil, errors.New(`google credentials: "type" is missing; use the unmodified file from the Google Cloud console or gcloud`)
	}
	return nil, fmt.Errorf("google credentials: type %.40q is not supported; use service_account, authorized_user, external_account or impersonated_service_account", f.Type)
}

// Principal identifies the account, as far as the configuration determines it. Instances with the
// same principal may share their tokens. It is empty for the machine's default account.
func (p *Provider) Principal() string { return p.principal }

// qualifiedPrincipal names one of the many identities in a group, such as an OAuth client or a
// workload identity pool. It appends a hash of the discriminator, which may be a secret.
func qualifiedPrincipal(group, discriminator string) string {
	digest := sha256.Sum256([]byte(discriminator))
	return fmt.Sprintf("%s#%x", group, digest[:8])
}

// QuotaProject returns the project that the credential file names for quota and billing. Send it in
// the header X-Goog-User-Project. Google rejects requests with user credentials that lack this
// header.
func (p *Provider) QuotaProject() string { return p.quotaProject }

// Repeats implements provider.Repeater.
func (p *Provider) Repeats() time.Duration { return p.repeatWindow }

// Probe checks that Google or the machine's metadata server is reachable, without requesting a
// token.
func (p *Provider) Probe(ctx context.Context) error { return p.addHint(p.probe(ctx)) }

// Fetch obtains a token. On failure it returns a *provider.Error.
func (p *Provider) Fetch(ctx context.Context) (provider.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, provider.DefaultTimeout)
	defer cancel()
	r, err := p.fetch(ctx)
	return r, p.addHint(err)
}

// addHint replaces the general advice in a *provider.Error, which assumes a client secret, with
// advice for this kind of account.
func (p *Provider) addHint(err error) error {
	e, ok := errors.AsType[*provider.Error](err)
	if !ok {
		return err
	}
	general := hint.Of(e)
	code := e.OAuthError
	if e.Reach == provider.Unreachable {
		code = hintKeyUnreachable
	}
	if own, ok := p.hints[code]; ok && (e.Hint == "" || e.OAuthError != "" && !general.IsForGoogle) {
		return e.WithHint(own)
	}
	return e.WithHint(general.With(hint.Endpoint, "token_uri in the credential file"))
}

// newMetadataProvider returns a Provider for the metadata server of Compute Engine, GKE and Cloud
// Run.
func newMetadataProvider(cfg Config) (*Provider, error) {
	address := url.URL{
		Scheme: "http", Host: cmp.Or(cfg.MetadataHost, "169.254.169.254"),
		Path:     "/computeMetadata/v1/instance/service-accounts/" + cmp.Or(cfg.Account, "default") + "/token",
		RawQuery: url.Values{"scopes": {strings.Join(strings.Fields(cfg.Scope), ",")}}.Encode(),
	}
	e, err := provider.NewEndpoint(provider.EndpointConfig{URL: address.String(), Machine: true, Transport: cfg.Transport})
	if err != nil {
		return nil, fmt.Errorf("metadata server: %w", err)
	}
	request := provider.Request{Header: http.Header{"Metadata-Flavor": {"Google"}}, Proof: "Metadata-Flavor: Google"}
	return &Provider{
		fetch:        func(ctx context.Context) (provider.Response, error) { return e.Fetch(ctx, request) },
		probe:        e.Probe,
		principal:    cfg.Account,
		repeatWindow: 225 * time.Second, // the same as x/oauth2/google; the server issues a new token only in the last 4 min
		hints: hintTable{
			"":                 hint.New("this machine has no service account, has a different one, or is not in Google Cloud", "attach the service account, or set ServiceAccountFile or ExternalAccountFile"),
			hintKeyUnreachable: hint.New("Google's metadata server does not respond", "in GKE, wait a few seconds after the pod starts, and check that the NetworkPolicy allows the connection. Outside Google Cloud, set ServiceAccountFile or ExternalAccountFile"),
		},
	}, nil
}
