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
	"orthanc-oauth/tokens/provider"
)

// agents are where ECS and EKS answer. A request carries a secret, so http goes nowhere
// else but to loopback.
var agents = map[netip.Addr]bool{
	netip.MustParseAddr("169.254.170.2"): true, netip.MustParseAddr("169.254.170.23"): true, netip.MustParseAddr("fd00:ec2::23"): true,
}

// newContainer asks the agent of ECS, which names the role of its sessions, or that of EKS.
// Principal is the role that it has to name.
func newContainer(cfg Config, address, principal string) (*Source, error) {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" {
		return nil, errors.New("AWS_CONTAINER_CREDENTIALS_FULL_URI is not a URL")
	}
	addr, _ := netip.ParseAddr(u.Hostname())
	if u.Scheme != "https" && !netutil.IsLoopback(u.Hostname()) && !agents[addr] {
		return nil, fmt.Errorf("AWS_CONTAINER_CREDENTIALS_FULL_URI leads to %s by http; want https, loopback, or the agent of ECS or EKS", u.Hostname())
	}
	e, err := cfg.agent(address)
	if err != nil {
		return nil, err
	}
	return &Source{kind: "container agent", principal: principal, reach: e.Probe, fetch: func(ctx context.Context) (provider.Response, error) {
		token := cfg.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN")
		if name := cfg.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"); name != "" { // EKS replaces what is in it
			if token, err = cfg.tokenIn(name, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"); err != nil {
				return provider.Response{}, err
			}
		}
		r := provider.Request{Secrets: []string{token}}
		if token != "" {
			r.Header = http.Header{"Authorization": {token}}
		}
		a, err := e.Ask(ctx, r)
		if e, ok := errors.AsType[*provider.Error](err); ok && e.Way() {
			return provider.Response{}, hinted(err, "the agent of this container does not answer; in EKS, install the add-on eks-pod-identity-agent, and let the pod reach its address")
		}
		if err != nil {
			return provider.Response{}, hinted(err, "the agent of this container refused: check the role of the ECS task, or the pod identity association of the service account")
		}
		granted, d, err := accept(a, 0)
		if err == nil && (!d.mayBeOf(cfg.RoleARN) || principal != "" && d.RoleArn == "") {
			return provider.Response{}, errOther()
		}
		return granted, err
	}}, nil
}

// tokenIn reads the file that a setting names.
func (c Config) tokenIn(name, setting string) (string, error) {
	content, err := c.ReadFile(name, maxFile)
	if err != nil {
		return "", unset("mount the file that "+setting+" names", fmt.Errorf("%s: %w", setting, err))
	}
	token := strings.TrimSpace(string(content))
	if token == "" || strings.ContainsFunc(token, notVisible) {
		return "", unset("check what writes the file that "+setting+" names", fmt.Errorf("%s: file holds no token", setting))
	}
	return token, nil
}

func (c Config) agent(address string) (*provider.Endpoint, error) {
	return provider.NewEndpoint(provider.EndpointConfig{URL: address, Machine: true, Transport: cmp.Or(c.Agent, new(http.Transport))})
}

// newInstance asks the metadata service of EC2, in its second version: the first gives
// sessions to whoever can make this machine send a GET.
func newInstance(cfg Config) (*Source, error) {
	if strings.EqualFold(cfg.Getenv("AWS_EC2_METADATA_DISABLED"), "true") {
		return nil, errors.New("UseInstanceProfile needs EC2's metadata service, and AWS_EC2_METADATA_DISABLED forbids it")
	}
	m := &instance{cfg: cfg, base: strings.TrimRight(cmp.Or(cfg.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "http://169.254.169.254"), "/")}
	tokens, err := cfg.agent(m.base + "/latest/api/token")
	if err != nil {
		return nil, fmt.Errorf("AWS_EC2_METADATA_SERVICE_ENDPOINT: %w", err)
	}
	m.tokens = tokens
	return &Source{kind: "instance profile", principal: cfg.RoleARN, reach: tokens.Probe, fetch: m.fetch}, nil
}

type instance struct {
	cfg    Config
	base   string
	tokens *provider.Endpoint
	last   atomic.Pointer[provider.Answer]
}

// overtime is for how long a session is used that should have been renewed, before EC2 is
// asked again: AWS takes it past its Expiration as long as EC2 cannot renew it.
const overtime = 5 * time.Minute

// fetch obtains a session, or goes on with the last one where EC2 fails near its end.
func (m *instance) fetch(ctx context.Context) (provider.Response, error) {
	a, failed := m.session(ctx)
	if e, _ := errors.AsType[*provider.Error](failed); e != nil && e.Code != provider.CodeConfigInvalid && e.Code != provider.CodeAcquisition && m.last.Load() != nil {
		now := time.Now()
		a = *m.last.Load()
		a.At, a.Sent = a.At.Add(now.Sub(a.Sent)), now
	}
	r, _, err := accept(a, overtime)
	if failed != nil && (err != nil || r.Lifetime > overtime) {
		return provider.Response{}, failed
	}
	if err == nil {
		m.last.Store(&a)
	}
	return r, err
}

// session makes a request for the right to ask, one for the role's name, one for its account
// if that matters, and one for a session.
func (m *instance) session(ctx context.Context) (provider.Answer, error) {
	token, err := m.tokens.Read(ctx, provider.Request{
		Method: http.MethodPut, Header: http.Header{"X-Aws-Ec2-Metadata-Token-Ttl-Seconds": {"60"}},
	})
	if err != nil {
		return provider.Answer{}, withoutProof(err)
	}
	proof := strings.TrimSpace(string(token))
	roles, err := m.ask(ctx, "security-credentials/", proof)
	if err != nil {
		return provider.Answer{}, hinted(err, "this instance has no role: attach an instance profile")
	}
	name, _, _ := strings.Cut(strings.TrimSpace(string(roles.Body)), "\n")
	if want := m.cfg.RoleARN; want != "" {
		info, err := m.ask(ctx, "info", proof)
		if e, _ := errors.AsType[*provider.Error](err); e != nil && e.Status != http.StatusNotFound { // the helper of IAM Roles Anywhere has none
			return provider.Answer{}, err
		}
		var d document
		_ = json.Unmarshal(info.Body, &d) // what is none names no account
		if !strings.HasSuffix(want, "/"+name) || !d.mayBeOf(want) {
			return provider.Answer{}, errOther()
		}
	}
	a, err := m.ask(ctx, "security-credentials/"+url.PathEscape(name), proof)
	return a, hinted(err, "the role of this instance gives no session: check its trust policy")
}

func (m *instance) ask(ctx context.Context, path, proof string) (provider.Answer, error) {
	e, err := m.cfg.agent(m.base + "/latest/meta-data/iam/" + path)
	if err != nil {
		return provider.Answer{}, err
	}
	return e.Ask(ctx, provider.Request{Header: http.Header{"X-Aws-Ec2-Metadata-Token": {proof}}, Secrets: []string{proof}})
}

// withoutProof says why there is no right to ask. An answer to PUT may make as many hops as
// the instance allows, which is one as a rule, and a container's network is a second: there
// the service is silent. In EKS that is as it should be: more hops would give each pod the
// role of its node.
func withoutProof(err error) error {
	if e, ok := errors.AsType[*provider.Error](err); ok && e.Status == 0 && e.Reach == provider.Unanswered {
		e.Hint = "EC2's metadata service does not answer; in EKS, give the pod's service account a role and restart the pod. In another container, set the hop limit of the instance's metadata options to 2"
	}
	return hinted(err, "EC2's metadata service gives no token: is this an EC2 instance, and is the service enabled there?")
}

// hinted says what an operator does about a refusal that has no hint of its own.
func hinted(err error, hint string) error {
	if e, ok := errors.AsType[*provider.Error](err); ok {
		e.Hint = cmp.Or(e.Hint, hint)
	}
	return err
}
