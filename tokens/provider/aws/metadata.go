package aws

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/textfile"
	"orthanc-oauth/tokens/provider"
)

// containerAgentAddrs are the addresses of the ECS and EKS credential agents. A request carries a
// secret, so plain HTTP is allowed only to these addresses and to loopback.
var containerAgentAddrs = map[netip.Addr]bool{
	netip.MustParseAddr("169.254.170.2"): true, netip.MustParseAddr("169.254.170.23"): true, netip.MustParseAddr("fd00:ec2::23"): true,
}

// newContainerSource returns a Source for the credential agent of ECS or EKS at address. If
// principal is not empty, the agent must name that role in each session, which only the ECS agent
// does.
func newContainerSource(cfg Config, address, principal string) (*Source, error) {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" {
		return nil, errors.New("the environment variable AWS_CONTAINER_CREDENTIALS_FULL_URI is not a URL; correct or remove it")
	}
	addr, _ := netip.ParseAddr(u.Hostname())
	if u.Scheme != "https" && !netutil.IsLoopback(u.Hostname()) && !containerAgentAddrs[addr] {
		return nil, fmt.Errorf("AWS_CONTAINER_CREDENTIALS_FULL_URI points to %s over plain http; use https, a loopback address, or the address of the ECS or EKS agent", u.Hostname())
	}
	e, err := cfg.newMetadataEndpoint(address)
	if err != nil {
		return nil, err
	}
	return &Source{kind: "container agent", principal: principal, probe: e.Probe, fetch: func(ctx context.Context) (provider.Response, error) {
		token := cfg.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN")
		if name := cfg.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"); name != "" { // read each time, because EKS rotates it
			if token, err = cfg.readTokenFile(name, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"); err != nil {
				return provider.Response{}, err
			}
		}
		r := provider.Request{Secrets: []string{token}}
		if token != "" {
			r.Header = http.Header{"Authorization": {token}}
		}
		a, err := e.Ask(ctx, r)
		if e, ok := errors.AsType[*provider.Error](err); ok && e.Reach == provider.Unreachable {
			return provider.Response{}, withDefaultHint(err, "this container's credential agent does not respond", "in EKS, install the add-on eks-pod-identity-agent, and allow the pod to connect to it")
		}
		if err != nil {
			return provider.Response{}, withDefaultHint(err, "this container's credential agent refused the request", "check the role of the ECS task, or the pod identity association of the service account")
		}
		granted, d, err := parseSessionResponse(a, 0)
		if err == nil && (!d.matchesRole(cfg.RoleARN) || principal != "" && d.RoleArn == "") {
			return provider.Response{}, wrongRoleError()
		}
		return granted, err
	}}, nil
}

// readTokenFile reads a token from the named file. Errors mention the setting that names the file.
func (c Config) readTokenFile(name, setting string) (string, error) {
	content, err := c.ReadFile(name, maxFileSize)
	if err != nil {
		return "", configError("the file named in "+setting+" cannot be read", "check that it is mounted, and that this process may read it", fmt.Errorf("%s: %w", setting, err))
	}
	token := strings.TrimSpace(string(textfile.Decode(content)))
	if token == "" || strings.ContainsFunc(token, isNotVisibleASCII) {
		return "", configError("the file named in "+setting+" contains no token", "check the program that writes the file", fmt.Errorf("%s: the file contains no token", setting))
	}
	return token, nil
}

func (c Config) newMetadataEndpoint(address string) (*provider.Endpoint, error) {
	return provider.NewEndpoint(provider.EndpointConfig{URL: address, Machine: true, Transport: cmp.Or(c.Agent, new(http.Transport))})
}

// newInstanceSource returns a Source for the EC2 instance metadata service. It uses only IMDSv2,
// because IMDSv1 gives credentials to anyone who can make this machine send a GET request.
func newInstanceSource(cfg Config) (*Source, error) {
	if strings.EqualFold(cfg.Getenv("AWS_EC2_METADATA_DISABLED"), "true") {
		return nil, errors.New("UseInstanceProfile requires the EC2 metadata service, but AWS_EC2_METADATA_DISABLED turns it off; remove that environment variable, or use other AWS credentials")
	}
	m := &instanceMetadata{cfg: cfg, base: strings.TrimRight(cmp.Or(cfg.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "http://169.254.169.254"), "/")}
	tokenEndpoint, err := cfg.newMetadataEndpoint(m.base + "/latest/api/token")
	if err != nil {
		return nil, fmt.Errorf("the environment variable AWS_EC2_METADATA_SERVICE_ENDPOINT: %w; correct or remove it", err)
	}
	m.tokenEndpoint = tokenEndpoint
	return &Source{kind: "instance profile", principal: cfg.RoleARN, probe: tokenEndpoint.Probe, fetch: m.fetch}, nil
}

// instanceMetadata is a client of the EC2 instance metadata service (IMDS).
type instanceMetadata struct {
	cfg           Config
	base          string
	tokenEndpoint *provider.Endpoint
	lastResponse  atomic.Pointer[provider.Answer]
}

// expiredSessionGrace is how long an expiring or expired session is used before EC2 is queried
// again. AWS accepts a session past its Expiration for as long as EC2 cannot renew it.
const expiredSessionGrace = 5 * time.Minute

// fetch obtains a session. If EC2 fails and the last session is about to expire or has expired, it
// returns that session again.
func (m *instanceMetadata) fetch(ctx context.Context) (provider.Response, error) {
	a, fetchErr := m.requestSession(ctx)
	if e, _ := errors.AsType[*provider.Error](fetchErr); e != nil && e.Code != provider.CodeConfigInvalid && e.Code != provider.CodeAcquisition && m.lastResponse.Load() != nil {
		now := time.Now()
		a = *m.lastResponse.Load()
		a.At, a.Sent = a.At.Add(now.Sub(a.Sent)), now
	}
	r, _, err := parseSessionResponse(a, expiredSessionGrace)
	if fetchErr != nil && (err != nil || r.Lifetime > expiredSessionGrace) {
		return provider.Response{}, fetchErr
	}
	if err == nil {
		m.lastResponse.Store(&a)
	}
	return r, err
}

// requestSession requests an IMDSv2 token, the name of the instance's role, the role's account if
// RoleARN is configured, and finally a session.
func (m *instanceMetadata) requestSession(ctx context.Context) (provider.Answer, error) {
	token, err := m.tokenEndpoint.Read(ctx, provider.Request{
		Method: http.MethodPut, Header: http.Header{"X-Aws-Ec2-Metadata-Token-Ttl-Seconds": {"60"}},
	})
	if err != nil {
		return provider.Answer{}, explainIMDSTokenError(err)
	}
	imdsToken := strings.TrimSpace(string(token))
	roles, err := m.getIAMMetadata(ctx, "security-credentials/", imdsToken)
	if err != nil {
		return provider.Answer{}, withDefaultHint(err, "this EC2 instance has no role", "attach an instance profile")
	}
	name, _, _ := strings.Cut(strings.TrimSpace(string(roles.Body)), "\n")
	if want := m.cfg.RoleARN; want != "" {
		info, err := m.getIAMMetadata(ctx, "info", imdsToken)
		if e, _ := errors.AsType[*provider.Error](err); e != nil && e.Status != http.StatusNotFound { // the IAM Roles Anywhere helper does not serve this path
			return provider.Answer{}, err
		}
		var d sessionDocument
		_ = json.Unmarshal(info.Body, &d) // an invalid document names no account
		if !strings.HasSuffix(want, "/"+name) || !d.matchesRole(want) {
			return provider.Answer{}, wrongRoleError()
		}
	}
	a, err := m.getIAMMetadata(ctx, "security-credentials/"+url.PathEscape(name), imdsToken)
	return a, withDefaultHint(err, "AWS issues no credentials for this EC2 instance's role", "check the role's trust policy")
}

// getIAMMetadata requests a path below /latest/meta-data/iam/.
func (m *instanceMetadata) getIAMMetadata(ctx context.Context, path, imdsToken string) (provider.Answer, error) {
	e, err := m.cfg.newMetadataEndpoint(m.base + "/latest/meta-data/iam/" + path)
	if err != nil {
		return provider.Answer{}, err
	}
	return e.Ask(ctx, provider.Request{Header: http.Header{"X-Aws-Ec2-Metadata-Token": {imdsToken}}, Secrets: []string{imdsToken}})
}

// explainIMDSTokenError adds a hint to a failed request for an IMDSv2 token.
//
// The response to this PUT has a hop limit, usually 1. A container network adds a second hop, so
// inside a container the service appears not to respond. In EKS that is intended, because a higher
// limit would give every pod the role of its node.
func explainIMDSTokenError(err error) error {
	if e, ok := errors.AsType[*provider.Error](err); ok && e.Status == 0 && e.Reach == provider.Unanswered {
		e.WithHint(hint.New("the EC2 metadata service does not respond", "in EKS, give the pod's service account a role and restart the pod. In other containers, set the hop limit in the EC2 instance's metadata options to 2"))
	}
	return withDefaultHint(err, "the EC2 metadata service returned no token", "check that this machine is an EC2 instance and that its metadata service is enabled")
}

// withDefaultHint adds advice for the operator to a *provider.Error that has none yet.
func withDefaultHint(err error, cause, fix string) error {
	if e, ok := errors.AsType[*provider.Error](err); ok {
		e.WithHint(cmp.Or(hint.Of(e), hint.New(cause, fix)))
	}
	return err
}
