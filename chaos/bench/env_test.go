//go:build chaos

package bench

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// benchEnv holds the processes and files of one section. They are removed when its test ends.
type benchEnv struct {
	*proctest.Fleet
	ca          *idptest.CA
	caFile      string
	keyPairFile string // certificate and key of every server, in one file
	provider    *idptest.Server
	secretFile  string // contains clientSecret
}

const clientSecret = "canary-client-word-of-the-bench"

// clientID names one of the provider's clients.
func clientID(i int) string { return fmt.Sprint("radiology-", i) }

// maxClients is the number of clients at the provider.
const maxClients = 200

func providerClients() (all []idptest.Client) {
	for i := range maxClients {
		all = append(all, idptest.Client{ID: clientID(i), Secrets: []string{clientSecret}})
	}
	return all
}

func newBenchEnv(t *testing.T) *benchEnv {
	t.Helper()
	env := &benchEnv{Fleet: fleettest.New(t)}
	var err error
	env.ca, err = idptest.NewCA()
	must(t, err)
	env.caFile = env.writeFile(t, "ca.pem", env.ca.PEM())
	env.keyPairFile = env.writeFile(t, "server.pem", serverKeyPairPEM(t, env.ca))
	env.secretFile = env.writeFile(t, "client-secret", []byte(clientSecret))
	idp := idptest.New(idptest.Options{Clients: providerClients()})
	env.provider = serve(t, idp)
	return env
}

// serve serves a handler until the test ends. Its port is reserved, so that nothing else takes it
// while the server is down.
func serve(t *testing.T, handler http.Handler) *idptest.Server {
	t.Helper()
	server, err := idptest.Listen(handler, idptest.ServerOptions{Addr: "127.0.0.1:" + freePort(t)})
	must(t, err)
	t.Cleanup(server.Close)
	return server
}

func serverKeyPairPEM(t *testing.T, ca *idptest.CA) []byte {
	t.Helper()
	server, err := ca.Server()
	must(t, err)
	pair := server.Certificates[0]
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	must(t, err)
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]})
	return append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
}

func (e *benchEnv) writeFile(t *testing.T, name string, content []byte) string {
	t.Helper()
	path, err := e.WriteFile(name, content)
	must(t, err)
	return path
}

func freePort(t *testing.T) string {
	t.Helper()
	p, err := freeport.Take()
	must(t, err)
	return strconv.Itoa(p)
}

// startListener starts a process and waits until it listens on port.
func (e *benchEnv) startListener(t *testing.T, port string, spec proctest.Spec) *proctest.Process {
	t.Helper()
	p, err := e.Start(spec)
	must(t, err)
	must(t, proctest.Eventually(t.Context(), 30*time.Second, func(ctx context.Context) error {
		if !p.Running() {
			return proctest.Permanent(fmt.Errorf("%s has ended: %s", p.Name, p.Log(2<<10)))
		}
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", "127.0.0.1:"+port)
		if err != nil {
			return err
		}
		return conn.Close()
	}))
	return p
}

// startChild starts this test binary in one of childRoles.
func (e *benchEnv) startChild(t *testing.T, as, port string, args ...string) *proctest.Process {
	t.Helper()
	self, err := os.Executable()
	must(t, err)
	return e.startListener(t, port, proctest.Spec{Name: as, Path: self, Args: append([]string{port}, args...), Env: []string{childVar + "=" + as}})
}

const user, password = "modality", "canary-user-word"

// startSidecar starts orthanc-oauth serve with the given servers and the memory backend.
func (e *benchEnv) startSidecar(t *testing.T, name, binary string, servers map[string]any) *proctest.Sidecar {
	t.Helper()
	n, err := e.StartSidecar(t.Context(), proctest.SidecarConfig{
		Binary: binary, Name: name,
		Section: map[string]any{"CacheBackend": "memory", "Servers": servers},
		Users:   usersLine(t), User: user, Password: password, Token: "canary-admin-word",
	})
	must(t, err)
	return n
}

// serverConfig returns an entry for the Servers setting.
func (e *benchEnv) serverConfig(url string) map[string]any {
	return map[string]any{
		"Url": url, "VerifySSL": e.caFile, "TokenEndpoint": e.provider.URL + "/token",
		"ClientId": clientID(0), "ClientSecretFile": e.secretFile,
	}
}

// sidecarFleetSecret is the gossip secret of every fleet, and its encryption key for Redis if it needs one.
const sidecarFleetSecret = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="

// gossipSettings returns the Gossip setting of an instance whose peers are on this machine.
func gossipSettings(name, port string, peerPorts []string) map[string]any {
	var peers []string
	for _, peerPort := range peerPorts {
		peers = append(peers, "127.0.0.1:"+peerPort)
	}
	return map[string]any{
		"Name": name, "BindAddr": "127.0.0.1", "BindPort": json.Number(port), "Peers": peers,
		"SecretKey": sidecarFleetSecret,
	}
}

func (e *benchEnv) startSharedRedis(t *testing.T, name string) *proctest.Redis {
	t.Helper()
	redis, err := e.StartRedis(t.Context(), proctest.FindTools(), name)
	must(t, err)
	return redis
}

// redisSettings returns the Redis setting for a server.
func redisSettings(redis *proctest.Redis) map[string]any {
	return map[string]any{"Host": redis.Host, "Port": redis.Port}
}

// processGroupCPUAndMemory returns the processor time and the memory of a process and its children.
func processGroupCPUAndMemory(t *testing.T, p *proctest.Process) (processor time.Duration, resident int) {
	t.Helper()
	all, err := procfs.AllProcs()
	must(t, err)
	for _, one := range all {
		if stat, err := one.Stat(); err == nil && stat.PGRP == p.Pid {
			processor += time.Duration(stat.CPUTime() * float64(time.Second))
			resident += stat.ResidentMemory()
		}
	}
	return processor, resident
}
