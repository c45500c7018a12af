// Package azure obtains access tokens for Azure managed identities, which need no secret in the
// configuration. It supports virtual machines, App Service, Container Apps, and servers with the
// Azure Arc agent.
//
//	identity, err := azure.New(azure.Config{
//		Resource: "https://dicom.healthcareapis.azure.com",
//	})
//	if err != nil {
//		return err
//	}
//	response, err := identity.Fetch(ctx)
//
// A [ManagedIdentity] does not cache tokens. Use it as the provider of a source in package tokens
// to get caching and renewal.
//
// Tokens come from a service on the machine, which [New] detects once from the environment. There
// is no fallback chain: if the requested identity is unavailable, that is an error, and no other
// identity is used.
package azure

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"os"
	"strings"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens/provider"
)

// Config selects a managed identity and the resource that its tokens are for.
type Config struct {
	Resource string // such as https://dicom.healthcareapis.azure.com; a trailing /.default is removed

	// Set at most one of these to select a user-assigned identity. If none is set, the machine's
	// system-assigned identity is used.
	ClientID   string
	ObjectID   string
	ResourceID string // /subscriptions/.../userAssignedIdentities/...

	Getenv func(name string) string // os.Getenv if nil
	// ReadFile is required on Azure Arc, whose agent makes callers prove that they can read a key
	// file. It must return within seconds, even if the name refers to a pipe or a device.
	ReadFile  func(name string, limit int64) ([]byte, error)
	Transport http.RoundTripper // see provider.Config; its proxy is not used
}

// ManagedIdentity obtains tokens for one managed identity of this machine. It is safe for
// concurrent use.
type ManagedIdentity struct {
	service             identityService
	userAssignedID      string // empty for the system-assigned identity
	hasWorkloadIdentity bool   // this is an AKS pod with a workload identity, which is not a managed identity
	endpoint            *provider.Endpoint
	readFile            func(name string, limit int64) ([]byte, error)
}

// New detects the machine's identity service and validates cfg. It sends no request.
func New(cfg Config) (*ManagedIdentity, error) {
	resource := strings.TrimSuffix(cfg.Resource, "/.default")
	if resource == "" || strings.Contains(resource, " ") {
		return nil, errors.New("managed identity: exactly one resource is required; set Scope to one value, such as https://dicom.healthcareapis.azure.com")
	}
	if cfg.Getenv == nil {
		cfg.Getenv = os.Getenv
	}
	s, err := detectService(cfg.Getenv)
	if err != nil {
		return nil, err
	}
	query := url.Values{"api-version": {s.version}, "resource": {resource}}
	idCount := 0
	for parameter, value := range map[string]string{"client_id": cfg.ClientID, "object_id": cfg.ObjectID, s.resourceIDParam: cfg.ResourceID} {
		if value != "" {
			query.Set(parameter, value)
			idCount++
		}
	}
	switch {
	case idCount > 1:
		return nil, errors.New("managed identity: set only one of ClientId, ObjectId and ResourceId")
	case s.kind == arc && cfg.ReadFile == nil:
		return nil, errors.New("managed identity: on Azure Arc, the calling program must set Config.ReadFile, so that the agent's key file can be read")
	}
	address, err := url.Parse(s.address)
	if err != nil {
		return nil, errors.New("managed identity: the environment variable IDENTITY_ENDPOINT is not a URL; correct or remove it")
	}
	address.RawQuery = query.Encode()
	e, err := provider.NewEndpoint(provider.EndpointConfig{URL: address.String(), Machine: true, Transport: cfg.Transport})
	if err != nil {
		return nil, err
	}
	return &ManagedIdentity{
		service: s, userAssignedID: cmp.Or(cfg.ClientID, cfg.ObjectID, cfg.ResourceID), hasWorkloadIdentity: s.kind == imds && cfg.Getenv("AZURE_FEDERATED_TOKEN_FILE") != "",
		endpoint: e, readFile: cfg.ReadFile,
	}, nil
}

// Probe checks that the machine's identity service is reachable, without requesting a token.
func (m *ManagedIdentity) Probe(ctx context.Context) error { return m.addHint(m.endpoint.Probe(ctx)) }

// Fetch obtains a token. On failure it returns a *provider.Error, which applies only to this
// machine and not to the rest of a fleet.
func (m *ManagedIdentity) Fetch(ctx context.Context) (provider.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, provider.DefaultTimeout)
	defer cancel()
	secret := m.service.secret.Reveal()
	request := provider.Request{Header: http.Header{"Metadata": {"true"}}}
	if secret != "" {
		request = provider.Request{Header: http.Header{"X-Identity-Header": {secret}}, Secrets: []string{secret}}
	}
	if m.service.kind == arc && m.userAssignedID != "" {
		request.Check = m.verifyArcIdentity
	}
	r, err := m.endpoint.Fetch(ctx, request)
	if e, ok := errors.AsType[*provider.Error](err); ok && m.service.kind == arc && e.Status == http.StatusUnauthorized {
		r, err = m.answerArcChallenge(ctx, request, e.Words.Challenge)
	}
	return r, m.addHint(err)
}

// addHint adds advice that is specific to managed identities to a *provider.Error. The general
// advice, to contact the administrator of the identity provider, would not help here.
func (m *ManagedIdentity) addHint(err error) error {
	e, ok := errors.AsType[*provider.Error](err)
	if !ok {
		return err
	}
	description := strings.ToLower(e.Words.Description)
	switch {
	case e.Status == http.StatusNotFound, e.Status == http.StatusGone:
		// IMDS returns these for up to 70 s during an update, even if the identity is assigned.
		e.Code, e.RetryAfter, e.Retryable = provider.CodeUnavailable, 0, true
		e.WithHint(hint.New(m.service.kind+" is being updated, or does not know the identity yet", hint.Retry))
	case errors.Is(err, errIdentityUnconfirmed):
		e.WithHint(hint.New("the Azure Arc agent does not support user-assigned identities", "update the Azure Arc agent, or remove ClientId, ObjectId and ResourceId to use the machine's own identity"))
	case e.Hint != "":
	case m.hasWorkloadIdentity:
		e.WithHint(hint.New("this pod has a workload identity, not a managed identity", "set UseWorkloadIdentity instead of ManagedIdentity"))
	case e.Reach == provider.Unreachable:
		e.WithHint(m.service.unreachableHint)
	case strings.Contains(description, "multiple user assigned"):
		e.Code = provider.CodeCredentials
		e.WithHint(hint.New("several identities are assigned to this machine", "select one with ClientId, ObjectId or ResourceId"))
	case e.Status == http.StatusBadRequest:
		e.Code = provider.CodeCredentials
		e.WithHint(hint.New("the identity is not assigned to this machine", "assign it in the Azure portal under Identity, and check ClientId, ObjectId or ResourceId, and the resource in Scope"))
	case m.service.kind == appService && (e.Status == http.StatusUnauthorized || e.Status == http.StatusForbidden):
		e.WithHint(hint.New(m.service.kind+" does not recognize this process", "restart the app to refresh its environment variables"))
	case e.Status != 0:
		e.WithHint(hint.New("the response did not come from "+m.service.kind, "make sure that no proxy or firewall redirects or intercepts its address"))
	}
	return e
}
