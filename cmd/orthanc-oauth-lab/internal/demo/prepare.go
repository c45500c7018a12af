package demo

import (
	"context"
	"fmt"
	"os"
	"time"

	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// idpLatency is the identity provider's response time. It is realistic, so that a send that has to
// wait for a token is noticeably slower.
const idpLatency = 150 * time.Millisecond

// The bounds of the token lifetime, which is as short as the demo allows. Tokens are renewed after
// about two thirds of their lifetime, and that must not happen before the step that shows it.
const (
	minLifetime = 30 * time.Second
	maxLifetime = 60 * time.Second
)

// tokenLifetime chooses the token lifetime. The duration of the first step shows how fast this
// machine is.
func tokenLifetime(firstStep time.Duration) time.Duration {
	return min(max(24*time.Second+3*firstStep, minLifetime), maxLifetime).Round(time.Second)
}

// prepare starts the external services: the archive, its gate, the identity provider, and Redis if
// that is the backend.
func (s *demoRun) prepare(ctx context.Context, tools proctest.Tools) error {
	d, err := s.newDeployment(tools)
	if err != nil {
		return err
	}
	s.deployment = d
	s.printf("", "orthanc-oauth demo: backend %s, %s processes on loopback, logs in %s", s.opts.Backend, d.instanceKind(), s.fleet.Dir())
	client := idptest.Client{ID: "radiology", Secrets: []string{newSecret()}, Scopes: []string{"dicom"}}
	x := sharedSettings{backend: s.opts.Backend, client: client, gossipSecret: newSecret(), ports: make(map[string]int)}
	if x.tokenEndpoint, x.archiveURL, err = s.startArchiveAndProvider(ctx, client); err != nil {
		return err
	}
	if x.secretFile, err = s.fleet.WriteFile("client-secret", []byte(client.Secrets[0])); err != nil {
		return err
	}
	for _, name := range d.instanceNames() {
		if x.ports[name], err = freeport.Take(); err != nil {
			return err
		}
	}
	if s.opts.Backend == redisBackend {
		if x.redis, err = s.fleet.StartRedis(ctx, tools, "redis"); err != nil {
			return err
		}
		s.printf("redis", "up, pid %d", x.redis.Pid)
	}
	s.settings = x
	return nil
}

func (s *demoRun) newDeployment(tools proctest.Tools) (deployment, error) {
	if s.opts.Orthanc {
		return newOrthancDeployment(s.fleet, tools, s.opts.Plugin)
	}
	binary := s.opts.Binary
	if binary == "" {
		self, err := os.Executable()
		if err != nil {
			return nil, fmt.Errorf("find this program: %w", err)
		}
		binary = self
	}
	return newSidecarDeployment(s.fleet, binary), nil
}

// startArchiveAndProvider starts the archive behind its gate, and the identity provider. It returns
// the token endpoint and the archive's URL.
func (s *demoRun) startArchiveAndProvider(ctx context.Context, client idptest.Client) (token, remote string, err error) {
	gate, err := s.deployment.startArchive(ctx)
	if err != nil {
		return "", "", err
	}
	s.idp = idptest.New(idptest.Options{Clients: []idptest.Client{client}})
	s.setLifetime(maxLifetime)
	gate.State = s.idp.State
	s.gate = idptest.NewGate(gate)
	front, err := idptest.Listen(s.gate, idptest.ServerOptions{})
	if err != nil {
		return "", "", err
	}
	issuer, err := idptest.Listen(s.idp, idptest.ServerOptions{})
	if err != nil {
		front.Close()
		return "", "", err
	}
	s.close = func() { issuer.Close(); front.Close(); s.gate.Close() }
	s.printf("remote", "a DICOMweb server behind a gate that wants a live bearer token")
	s.printf("idp", "issues tokens to client %q, takes %v, and counts", client.ID, idpLatency)
	return issuer.URL + "/token", front.URL + "/dicom-web/", nil
}

func (s *demoRun) setLifetime(life time.Duration) {
	s.idp.Always(idptest.Response{Delay: idpLatency, Lifetime: life})
}
