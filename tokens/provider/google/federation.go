package google

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"orthanc-oauth/tokens/provider"
)

// federationConfig holds the fields of a credential file for workload identity federation.
type federationConfig struct {
	Audience         string        `json:"audience"`
	SubjectTokenType string        `json:"subject_token_type"`
	TokenURL         string        `json:"token_url"`
	Source           subjectSource `json:"credential_source"`
	Project          string        `json:"workforce_pool_user_project"`
}

// subjectSource says where to find the subject token, which is this machine's token from its own
// platform.
type subjectSource struct {
	File        string            `json:"file"`
	URL         string            `json:"url"`
	Headers     map[string]string `json:"headers"`
	Environment string            `json:"environment_id"`
	Executable  json.RawMessage   `json:"executable"`
	Certificate json.RawMessage   `json:"certificate"`
	Format      struct {
		Type  string `json:"type"`
		Field string `json:"subject_token_field_name"`
	} `json:"format"`
}

func (f federationConfig) validate() error {
	switch s := f.Source; {
	case f.Audience == "" || f.SubjectTokenType == "":
		return errors.New("audience and subject_token_type are required")
	case f.Project != "":
		return errors.New("workforce pools are for people; use a workload identity pool")
	case s.Environment != "":
		return errors.New("a pool that trusts AWS's signed requests is not supported; let it trust a token of OpenID Connect, from a file or a URL")
	case len(s.Executable) > 0:
		return errors.New("a program is not run for a token; have it write a file, and name that in credential_source")
	case len(s.Certificate) > 0:
		return errors.New("a pool that trusts certificates is not supported; let it trust a token of OpenID Connect")
	case (s.File == "") == (s.URL == ""):
		return errors.New("credential_source wants either file or url")
	case s.Format.Type != "" && s.Format.Type != "text" && (s.Format.Type != "json" || s.Format.Field == ""):
		return errors.New("credential_source.format is text, or json with subject_token_field_name")
	}
	return nil
}

// federatedExchanger exchanges this machine's subject token for a Google access token (RFC 8693).
type federatedExchanger struct {
	federationConfig
	scope       string
	readSubject func(context.Context) ([]byte, error)
	sts         *provider.Endpoint
}

func newFederatedProvider(cfg Config, f credentialFile) (*Provider, error) {
	if err := f.validate(); err != nil {
		return nil, fmt.Errorf("google credentials: external account: %w", err)
	}
	x := federatedExchanger{federationConfig: f.federationConfig, scope: cfg.Scope}
	var err error
	if x.readSubject, err = newSubjectReader(cfg, f.Source); err != nil {
		return nil, fmt.Errorf("google credentials: credential_source: %w", err)
	}
	x.sts, err = provider.NewEndpoint(provider.EndpointConfig{URL: cmp.Or(f.TokenURL, "https://sts.googleapis.com/v1/token"), Transport: cfg.Transport})
	if err != nil {
		return nil, fmt.Errorf("google credentials: token_url: %w", err)
	}
	const hint = "Google: the workload identity pool does not take this machine's token; compare its issuer, audience and attributes with the pool's provider"
	return &Provider{fetch: x.fetch, probe: x.sts.Probe, principal: qualifiedPrincipal(f.Audience, f.Source.File+f.Source.URL), hints: hintTable{
		"invalid_grant": hint, "invalid_request": hint, "invalid_target": hint, "unauthorized_client": hint, "access_denied": hint,
	}}, nil
}

// maxSubjectTokenSize limits the size of a subject token.
const maxSubjectTokenSize = 64 << 10

// newSubjectReader returns a function that reads the subject token. Each call reads it again,
// because the platform rotates the token before it expires.
func newSubjectReader(cfg Config, s subjectSource) (func(context.Context) ([]byte, error), error) {
	if s.File != "" && cfg.ReadFile == nil {
		return nil, errors.New("a file has to be read, and Config has no ReadFile")
	}
	if s.File != "" {
		return func(context.Context) ([]byte, error) { return cfg.ReadFile(s.File, maxSubjectTokenSize) }, nil
	}
	e, err := provider.NewEndpoint(provider.EndpointConfig{URL: s.URL, Machine: strings.HasPrefix(s.URL, "http:"), Transport: cfg.Transport})
	if err != nil {
		return nil, err
	}
	request := provider.Request{Header: make(http.Header)}
	for name, value := range s.Headers {
		request.Header.Set(name, value)
		if len(value) >= len("bearer") { // redacting a short value such as "True" would garble error texts
			request.Secrets = append(request.Secrets, value)
		}
	}
	return func(ctx context.Context) ([]byte, error) { return e.Read(ctx, request) }, nil
}

// extractToken returns the subject token in the content that the source delivered.
func (s subjectSource) extractToken(content []byte) (string, error) {
	token := string(content)
	if s.Format.Type == "json" {
		var fields map[string]json.RawMessage
		if json.Unmarshal(content, &fields) != nil || json.Unmarshal(fields[s.Format.Field], &token) != nil {
			return "", fmt.Errorf("no JSON with a text in %q", s.Format.Field)
		}
	}
	if token = strings.TrimSpace(token); token == "" || len(token) > maxSubjectTokenSize {
		return "", errors.New("empty, or larger than a token is")
	}
	return token, nil
}

func (e *federatedExchanger) fetch(ctx context.Context) (provider.Response, error) {
	content, err := e.readSubject(ctx)
	if _, isProviderErr := errors.AsType[*provider.Error](err); isProviderErr {
		return provider.Response{}, err
	}
	var subjectToken string
	if err == nil {
		subjectToken, err = e.Source.extractToken(content)
	}
	if err != nil {
		return provider.Response{}, &provider.Error{
			Code: provider.CodeCredentials, Reach: provider.Unanswered, Err: fmt.Errorf("this machine's own token: %w", err),
			Hint: "the platform has to provide the token that credential_source names; check that it does, and that this process may read it",
		}
	}
	return e.sts.Fetch(ctx, provider.Request{
		Form: url.Values{
			"grant_type":           {"urn:ietf:params:oauth:grant-type:token-exchange"},
			"requested_token_type": {"urn:ietf:params:oauth:token-type:access_token"},
			"audience":             {e.Audience}, "scope": {e.scope},
			"subject_token": {subjectToken}, "subject_token_type": {e.SubjectTokenType},
		},
		Secrets: []string{subjectToken},
	})
}
