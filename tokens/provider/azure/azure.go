// Package azure obtains tokens for Azure's managed identities: those that a virtual
// machine, App Service, Container Apps or a server with the Azure Arc agent has without
// any secret in the configuration. A service of the machine hands them out.
//
// Which service that is follows from the environment and is settled once. There is no
// chain: an identity that is not given is an error, and no other one takes its place.
package azure

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"os"
	"strings"

	"orthanc-oauth/tokens/provider"
)

// Config names a managed identity, and what its tokens are for.
type Config struct {
	Resource string // such as https://dicom.healthcareapis.azure.com; the /.default of a scope is cut off

	// At most one of these names a user-assigned identity. With none it is the machine's
	// own, the system-assigned one.
	ClientID   string
	ObjectID   string
	ResourceID string // /subscriptions/.../userAssignedIdentities/...

	Getenv func(name string) string // os.Getenv when nil
	// ReadFile is for Arc, which has a caller prove itself by what is in a file. It has to
	// end within seconds, whatever stands there.
	ReadFile  func(name string, limit int64) ([]byte, error)
	Transport http.RoundTripper // as in provider.Config; its proxy is not used
}

// ManagedIdentity is an identity that the machine has. It is safe for concurrent use.
type ManagedIdentity struct {
	service             identityService
	userAssignedID      string // the id of a user-assigned identity
	hasWorkloadIdentity bool   // this is a pod of AKS that has a workload identity, which is another thing
	endpoint            *provider.Endpoint
	readFile            func(name string, limit int64) ([]byte, error)
}

// New finds the machine's service and validates cfg. It sends nothing.
func New(cfg Config) (*ManagedIdentity, error) {
	resource := strings.TrimSuffix(cfg.Resource, "/.default")
	if resource == "" || strings.Contains(resource, " ") {
		return nil, errors.New("managed identity: want one resource to ask for, such as https://dicom.healthcareapis.azure.com")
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
		return nil, errors.New("managed identity: ClientId, ObjectId and ResourceId name one identity in three ways; set one of them")
	case s.kind == arc && cfg.ReadFile == nil:
		return nil, errors.New("managed identity: the Azure Arc agent wants a file read, and Config has no ReadFile")
	}
	address, err := url.Parse(s.address)
	if err != nil {
		return nil, errors.New("managed identity: IDENTITY_ENDPOINT is not a URL")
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

// Service names what hands out the tokens, for people.
func (m *ManagedIdentity) Service() string { return m.service.kind }

// Probe reaches the machine's service, and asks for nothing.
func (m *ManagedIdentity) Probe(ctx context.Context) error { return m.addHint(m.endpoint.Probe(ctx)) }

// Fetch obtains a token. A failure is an *provider.Error that binds this machine only.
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

// addHint says what a refusal means here, where no administrator of an identity
// provider can help.
func (m *ManagedIdentity) addHint(err error) error {
	e, ok := errors.AsType[*provider.Error](err)
	if !ok {
		return err
	}
	description := strings.ToLower(e.Words.Description)
	switch {
	case e.Status == http.StatusNotFound, e.Status == http.StatusGone:
		// IMDS says so for up to 70 s while it is updated, whatever is assigned.
		e.Code, e.RetryAfter, e.Retryable = provider.CodeUnavailable, 0, true
		e.Hint = m.service.kind + " is being updated, or does not know the identity yet; retrying automatically"
	case errors.Is(err, errIdentityUnconfirmed):
		e.Hint = "update the agent, or remove ClientId, ObjectId and ResourceId to use the machine's own identity"
	case e.Hint != "":
	case m.hasWorkloadIdentity:
		e.Hint = "this pod has a workload identity and no managed one; set UseWorkloadIdentity in place of ManagedIdentity"
	case e.Reach == provider.Unreachable:
		e.Hint = m.service.unreachableHint
	case strings.Contains(description, "multiple user assigned"):
		e.Code, e.Hint = provider.CodeCredentials, "several identities are assigned to this machine; name one by ClientId, ObjectId or ResourceId"
	case e.Status == http.StatusBadRequest:
		e.Code, e.Hint = provider.CodeCredentials, "the identity is not assigned to this machine; assign it (Azure portal, Identity), check ClientId, ObjectId or ResourceId, and the resource of Scope"
	case m.service.kind == appService && (e.Status == http.StatusUnauthorized || e.Status == http.StatusForbidden):
		e.Hint = m.service.kind + " does not recognize this process; restart the app, so that it gets a new environment"
	case e.Status != 0:
		e.Hint = "something else answers in the place of " + m.service.kind + "; nothing may redirect or intercept its address"
	}
	return e
}
