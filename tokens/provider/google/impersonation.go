package google

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path"
	"strings"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens/provider"
)

// impersonationConfig holds the fields of a credential file that name a service account to
// impersonate.
type impersonationConfig struct {
	URL      string `json:"service_account_impersonation_url"`
	Lifetime struct {
		Seconds int `json:"token_lifetime_seconds"`
	} `json:"service_account_impersonation"`
	Delegates []string        `json:"delegates"`
	Caller    *credentialFile `json:"source_credentials"` // the impersonating account, unless the file itself describes it
}

// newImpersonatingProvider returns a Provider that exchanges tokens of caller for tokens of the target
// service account.
func newImpersonatingProvider(cfg Config, target impersonationConfig, caller *Provider) (*Provider, error) {
	account, err := provider.NewEndpoint(provider.EndpointConfig{URL: target.URL, Transport: cfg.Transport})
	if err != nil {
		return nil, fmt.Errorf("google credentials: service_account_impersonation_url: %w; create the file again with gcloud", err)
	}
	requestBody, err := json.Marshal(struct {
		Delegates []string `json:"delegates,omitempty"`
		Lifetime  string   `json:"lifetime"`
		Scope     []string `json:"scope"`
	}{target.Delegates, fmt.Sprintf("%ds", cmp.Or(target.Lifetime.Seconds, 3600)), strings.Fields(cfg.Scope)})
	if err != nil {
		return nil, err
	}
	fetch := func(ctx context.Context) (provider.Response, error) {
		callerToken, err := caller.fetch(ctx)
		if err != nil {
			return callerToken, err
		}
		token, requests := callerToken.AccessToken.Reveal(), max(callerToken.Requests, 1)+1
		r, err := account.Fetch(ctx, provider.Request{
			Header: http.Header{"Authorization": {"Bearer " + token}}, JSON: requestBody, Secrets: []string{token},
		})
		r.Requests = requests
		if e, ok := errors.AsType[*provider.Error](err); ok {
			e.Requests = requests
			if (e.Status == http.StatusForbidden || e.Status == http.StatusNotFound) && !hint.Of(e).IsForGoogle {
				h := hint.New("Google: this identity may not impersonate the service account", "grant it roles/iam.workloadIdentityUser on that service account, or roles/iam.serviceAccountTokenCreator if it is a user or another service account")
				h.IsForGoogle = true
				e.WithHint(h)
			}
		}
		return r, err
	}
	return &Provider{fetch: fetch, probe: caller.probe, principal: strings.TrimSuffix(path.Base(target.URL), ":generateAccessToken"), hints: caller.hints}, nil
}
