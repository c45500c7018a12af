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

// These constants bound the token lifetime. A short lifetime keeps the demo short. But tokens are
// renewed after about two thirds of their lifetime, and that must not happen before the step that
// shows the renewal.
const (
	minLifetime = 30 * time.Second
	maxLifetime = 60 * time.Second
)

// tokenLifetime returns the token lifetime for the demo. It grows with the duration of the first
// step, because a slow machine needs longer to reach the step that shows the renewal.
func tokenLifetime(firstStep time.Duration) time.Duration {
	return min(max(24*time.Second+3*firstStep, minLifetime), maxLifetime).Round(time.Second)
}

// prepare starts the external services: the archive, its gate, the identity provider, and Redis if
// that is the backend.
func (dr *demoRun) prepare(ctx context.Context, tools proctest.Tools) error {
	d, err := dr.newDeployment(tools)
	if err != nil {
		return err
	}
	dr.deployment = d
	dr.printf("", "orthanc-oauth demo with local %s processes and the %s backend; logs are in %s", d.instanceKind(), dr.opts.Backend, dr.fleet.Dir())
	client := idptest.Client{ID: "radiology", Secrets: []string{newSecret()}, Scopes: []string{"dicom"}}
	settings := sharedSettings{backend: dr.opts.Backend, client: client, gossipSecret: newSecret(), ports: make(map[string]int)}
	if settings.tokenEndpoint, settings.archiveURL, err = dr.startArchiveAndProvider(ctx, client); err != nil {
		return err
	}
	if settings.secretFile, err = dr.fleet.WriteFile("client-secret", []byte(client.Secrets[0])); err != nil {
		return err
	}
	for _, name := range d.instanceNames() {
		if settings.ports[name], err = freeport.Take(); err != nil {
			return err
		}
	}
	if dr.opts.Backend == redisBackend {
		if settings.redis, err = dr.fleet.StartRedis(ctx, tools, "redis"); err != nil {
			return err
		}
		dr.printf("redis", "started (process %d)", settings.redis.Pid)
	}
	dr.settings = settings
	return nil
}

func (dr *demoRun) newDeployment(tools proctest.Tools) (deployment, error) {
	if dr.opts.Orthanc {
		return newOrthancDeployment(dr.fleet, tools, dr.opts.Plugin)
	}
	binary := dr.opts.Binary
	if binary == "" {
		self, err := os.Executable()
		if err != nil {
			return nil, fmt.Errorf("find this program: %w", err)
		}
		binary = self
	}
	return newSidecarDeployment(dr.fleet, binary), nil
}

// startArchiveAndProvider starts the archive behind its gate, and the identity provider. It returns
// the token endpoint and the archive's URL.
func (dr *demoRun) startArchiveAndProvider(ctx context.Context, client idptest.Client) (tokenURL, archiveURL string, err error) {
	gate, err := dr.deployment.startArchive(ctx)
	if err != nil {
		return "", "", err
	}
	dr.idp = idptest.New(idptest.Options{Clients: []idptest.Client{client}})
	dr.setTokenLifetime(maxLifetime)
	gate.State = dr.idp.State
	dr.gate = idptest.NewGate(gate)
	front, err := idptest.Listen(dr.gate, idptest.ServerOptions{})
	if err != nil {
		return "", "", err
	}
	issuer, err := idptest.Listen(dr.idp, idptest.ServerOptions{})
	if err != nil {
		front.Close()
		return "", "", err
	}
	dr.close = func() { issuer.Close(); front.Close(); dr.gate.Close() }
	dr.printf("remote", "started a DICOMweb archive that requires a valid OAuth2 token")
	dr.printf("idp", "started an identity provider that responds in %v and counts token requests", idpLatency)
	return issuer.URL + "/token", front.URL + "/dicom-web/", nil
}

func (dr *demoRun) setTokenLifetime(life time.Duration) {
	dr.idp.Always(idptest.Response{Delay: idpLatency, Lifetime: life})
}
