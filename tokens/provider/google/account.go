package google

import (
	"cmp"
	"context"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens/provider"
)

// credentialFile holds the fields of all supported types of credential file.
type credentialFile struct {
	Type string `json:"type"`

	Email    string `json:"client_email"`
	KeyID    string `json:"private_key_id"`
	Key      string `json:"private_key"`
	TokenURI string `json:"token_uri"`

	ClientID     string `json:"client_id"`
	ClientSecret string `json:"client_secret"`
	RefreshToken string `json:"refresh_token"`

	QuotaProject string `json:"quota_project_id"`

	federationConfig
	impersonationConfig
}

// tokenURI returns the file's token endpoint, or the one that Google's files have named for years.
func (f credentialFile) tokenURI() string {
	return cmp.Or(f.TokenURI, "https://oauth2.googleapis.com/token")
}

// adviceNewKeyFile is the advice for a service account key file that cannot be used.
const adviceNewKeyFile = "create a new JSON key for the service account in the Google Cloud console, and use that file unmodified"

// assertionLifetime is how long an assertion is valid. Google allows an hour, but it only has to
// cover one request and some clock skew.
const assertionLifetime = 5 * time.Minute

// newServiceAccountProvider returns a Provider that signs a new JWT assertion for each token request (RFC
// 7523, section 2.1).
func newServiceAccountProvider(cfg Config, f credentialFile) (*Provider, error) {
	key, err := parsePrivateKey(f.Key)
	if err != nil {
		return nil, fmt.Errorf("google credentials: private_key %w; %s", err, adviceNewKeyFile)
	}
	if f.Email == "" {
		return nil, errors.New("google credentials: client_email is missing; use the unmodified file from the Google Cloud console")
	}
	opts := new(jose.SignerOptions).WithType("JWT").WithHeader("kid", f.KeyID)
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.RS256, Key: key}, opts)
	if err != nil {
		return nil, fmt.Errorf("google credentials: private_key cannot be used for signing: %w; %s", err, adviceNewKeyFile)
	}
	e, err := provider.NewEndpoint(provider.EndpointConfig{URL: f.tokenURI(), Transport: cfg.Transport})
	if err != nil {
		return nil, fmt.Errorf("google credentials: token_uri: %w; correct this field, or create the file again", err)
	}
	requestToken := func(ctx context.Context) (provider.Response, error) {
		now := e.Now()
		assertion, err := jwt.Signed(signer).Claims(map[string]any{
			"iss": f.Email, "scope": cfg.Scope, "aud": f.tokenURI(),
			"iat": now.Unix(), "exp": now.Add(assertionLifetime).Unix(),
		}).Serialize()
		if err != nil {
			return provider.Response{}, (&provider.Error{
				Code: provider.CodeInternal, Reach: provider.Unreachable, Err: errors.New("cannot sign with the private key in the Google service account's key file"),
			}).WithHint(hint.New("the key in ServiceAccountFile cannot be used", adviceNewKeyFile))
		}
		return e.Fetch(ctx, provider.Request{
			Form:    url.Values{"grant_type": {"urn:ietf:params:oauth:grant-type:jwt-bearer"}, "assertion": {assertion}},
			Secrets: []string{assertion},
		})
	}
	fetch := func(ctx context.Context) (provider.Response, error) {
		r, err := requestToken(ctx)
		refusal, ok := errors.AsType[*provider.Error](err)
		if !ok || refusal.OAuthError != "invalid_grant" || !refusal.Misdated() {
			return r, err
		}
		r, err = requestToken(ctx)
		r.Requests = 2
		if refusal, ok = errors.AsType[*provider.Error](err); ok {
			refusal.Requests = 2
		}
		return r, err
	}
	return &Provider{fetch: fetch, probe: e.Probe, principal: f.Email, hints: hintTable{
		"invalid_grant":  hint.New("Google: the service account or its key was deleted or disabled, or this machine's clock is wrong", "check the clock, or create a new key file"),
		"invalid_client": hint.New("Google: the service account does not exist", "create a new key file"),
		"invalid_scope":  hint.New("Google: the scope is invalid", "check Scope, or remove it for the Cloud Healthcare API"),
	}}, nil
}

func parsePrivateKey(text string) (*rsa.PrivateKey, error) {
	block, _ := pem.Decode([]byte(text))
	if block == nil {
		return nil, errors.New("is missing, or not in PEM format")
	}
	if key, err := x509.ParsePKCS1PrivateKey(block.Bytes); err == nil {
		return key, nil
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, errors.New("cannot be parsed")
	}
	key, ok := parsed.(*rsa.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("is a %T, but must be an RSA key", parsed)
	}
	return key, nil
}

// newAuthorizedUserProvider returns a Provider that uses the refresh token of a user who signed in with
// gcloud.
func newAuthorizedUserProvider(cfg Config, f credentialFile) (*Provider, error) {
	if f.ClientID == "" || f.ClientSecret == "" || f.RefreshToken == "" {
		return nil, errors.New("google credentials: an authorized user requires client_id, client_secret and refresh_token, and one of them is missing; create the file again with gcloud auth application-default login")
	}
	e, err := provider.NewEndpoint(provider.EndpointConfig{URL: f.tokenURI(), Transport: cfg.Transport})
	if err != nil {
		return nil, fmt.Errorf("google credentials: token_uri: %w; correct this field, or create the file again", err)
	}
	request := provider.Request{
		Form: url.Values{
			"grant_type": {"refresh_token"}, "refresh_token": {f.RefreshToken},
			"client_id": {f.ClientID}, "client_secret": {f.ClientSecret},
		},
		Secrets: []string{f.RefreshToken, f.ClientSecret},
	}
	return &Provider{
		fetch:     func(ctx context.Context) (provider.Response, error) { return e.Fetch(ctx, request) },
		probe:     e.Probe,
		principal: qualifiedPrincipal(f.ClientID, f.RefreshToken), // all gcloud users share one client ID
		hints: hintTable{
			"invalid_grant":  hint.New("Google: the refresh token was revoked or has expired (it lasts one week while the consent screen is in testing)", "sign in again with gcloud auth application-default login, or use a service account"),
			"invalid_client": hint.New("Google: the authorized user's client_secret does not match its client_id", "sign in again with gcloud auth application-default login"),
		},
	}, nil
}
