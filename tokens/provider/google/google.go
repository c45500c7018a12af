// Package google obtains tokens for Google Cloud: for the key of a service account, for
// somebody who has signed in, for the account of a machine of Google's, and for a
// machine elsewhere whose own identity Google trusts (workload identity federation).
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

	"orthanc-oauth/tokens/provider"
)

// DefaultScope lets a token into the Cloud Healthcare API.
const DefaultScope = "https://www.googleapis.com/auth/cloud-healthcare"

// Config says whose tokens are wanted.
type Config struct {
	// Credentials is the content of a credential file as Google's console and gcloud
	// write it. With none, the metadata server of the machine is asked.
	Credentials provider.Secret
	Scope       string // DefaultScope when empty; several are separated by blanks

	Account      string // which of the machine's accounts, by e-mail address; its default one when empty
	MetadataHost string // 169.254.169.254 when empty, as GCE_METADATA_HOST

	// ReadFile reads a token that the platform writes to a file. It has to end within
	// seconds, whatever stands there.
	ReadFile  func(name string, limit int64) ([]byte, error)
	Transport http.RoundTripper // as in provider.Config; metadata never goes through its proxy
}

// Provider obtains the tokens of one account. It is safe for concurrent use.
type Provider struct {
	// Functions, because fmt shows of them no more than addresses.
	fetch func(context.Context) (provider.Response, error)
	probe func(context.Context) error

	principal    string
	quotaProject string
	repeatWindow time.Duration
	hints        hintTable
}

// hintTable are what an operator does, by the OAuth code of a refusal. The key "" is for
// one without a code.
type hintTable map[string]string

// hintKeyUnreachable is the key of hints for a service of the machine that nobody can connect to.
const hintKeyUnreachable = "unreached"

// New validates cfg. It sends nothing.
func New(cfg Config) (*Provider, error) {
	cfg.Scope = cmp.Or(cfg.Scope, DefaultScope)
	if cfg.Credentials.IsZero() {
		return newMetadataProvider(cfg)
	}
	var f credentialFile
	if json.Unmarshal([]byte(cfg.Credentials.Reveal()), &f) != nil { // its text could hold a secret
		return nil, errors.New("google credentials: not the JSON that Google's console or gcloud writes")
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
		p, err = newImpersonated(cfg, f.impersonationConfig, p)
	}
	if err != nil {
		return nil, err
	}
	p.quotaProject = f.QuotaProject
	return p, nil
}

func newFromFile(cfg Config, f credentialFile) (*Provider, error) {
	switch f.Type {
	case "service_account":
		return newServiceAccount(cfg, f)
	case "authorized_user":
		return newAuthorizedUser(cfg, f)
	case "external_account":
		return newFederated(cfg, f)
	case "impersonated_service_account":
		return nil, errors.New("google credentials: source_credentials or service_account_impersonation_url is missing")
	case "":
		return nil, errors.New(`google credentials: "type" is missing; take the file as Google's console or gcloud wrote it`)
	}
	return nil, fmt.Errorf("google credentials: type %.40q is not supported; want service_account, authorized_user, external_account or impersonated_service_account", f.Type)
}

// Principal names the account, as far as the configuration does: nodes that name the
// same one may share its tokens. It is empty for whatever account this machine has.
func (p *Provider) Principal() string { return p.principal }

// qualifiedPrincipal names one of the many identities that a client or a pool has, by a digest of what
// tells it from the others: that may be a secret.
func qualifiedPrincipal(group, discriminator string) string {
	digest := sha256.Sum256([]byte(discriminator))
	return fmt.Sprintf("%s#%x", group, digest[:8])
}

// QuotaProject is what the credential file has requests counted for, in the header
// X-Goog-User-Project. Google demands it of people, and refuses their requests without it.
func (p *Provider) QuotaProject() string { return p.quotaProject }

// Repeats implements provider.Repeater.
func (p *Provider) Repeats() time.Duration { return p.repeatWindow }

// Probe reaches Google, or the machine's metadata server, and asks for nothing.
func (p *Provider) Probe(ctx context.Context) error { return p.addHint(p.probe(ctx)) }

// Fetch obtains a token. A failure is an *provider.Error.
func (p *Provider) Fetch(ctx context.Context) (provider.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, provider.DefaultTimeout)
	defer cancel()
	r, err := p.fetch(ctx)
	return r, p.addHint(err)
}

// addHint replaces a hint that speaks of a client secret by one about this account.
func (p *Provider) addHint(err error) error {
	e, ok := errors.AsType[*provider.Error](err)
	if !ok {
		return err
	}
	e.Hint = strings.ReplaceAll(e.Hint, "TokenEndpoint", "token_uri in the credential file")
	code := e.OAuthError
	if e.Reach == provider.Unreachable {
		code = hintKeyUnreachable
	}
	if hint := p.hints[code]; hint != "" && (e.Hint == "" || e.OAuthError != "" && !strings.HasPrefix(e.Hint, "Google: ")) {
		e.Hint = hint
	}
	return e
}

// newMetadataProvider asks the metadata server of Compute Engine, GKE and Cloud Run.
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
		repeatWindow: 225 * time.Second, // as x/oauth2/google renews; the server sends a new token from 4 min before the end on
		hints: hintTable{
			"":                 "no service account of this machine answers: it has none, not this one, or it is not a machine of Google's; elsewhere set the file of a service account or of a workload identity pool",
			hintKeyUnreachable: "the metadata server does not answer; in GKE it needs some seconds after a pod's start, and a NetworkPolicy that lets the pod reach it. Outside of Google Cloud set the file of a service account or of a workload identity pool",
		},
	}, nil
}
