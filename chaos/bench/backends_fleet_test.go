//go:build chaos

package bench

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"
	"golang.org/x/sync/errgroup"

	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/waitfor"
)

const (
	faultFleetSize = 3
	// fleetQueryRate is how many queries a whole fleet gets in a second.
	fleetQueryRate = 6
	// cheapestBcryptCost keeps the first password checks of all sidecars from delaying their queries.
	cheapestBcryptCost = 5
)

// faultStep begins or ends a fault at a time after the first query.
type faultStep struct {
	after time.Duration
	apply func(*faultFleet) error
}

// faultSchedule has the steps of one round, in order.
type faultSchedule []faultStep

// faultFleet is the sidecars of one backend in one round, with their own provider and archive.
type faultFleet struct {
	t        *testing.T
	env      *benchEnv
	name     string
	backend  string
	schedule faultSchedule
	idp      *idptest.IdP
	redis    *proctest.Redis // It is nil with the other backends.
	sidecars []*faultSidecar
	lag      time.Duration // No query was sent longer after its time than this.

	mu       sync.Mutex
	failures []error
}

// faultSidecar is a sidecar that a fault can stop and start again.
type faultSidecar struct {
	*proctest.Sidecar
	config proctest.SidecarConfig
	// inService stays true if the process ends by itself, so that its queries count as failed.
	inService bool
	key       crypto.PublicKey // It is nil if the sidecar uses the client secret.
	queries   sync.WaitGroup
}

// startFaultFleet returns a fleet that is ready, and has not requested a token yet.
func (e *benchEnv) startFaultFleet(t *testing.T, name, backend string, situation faultSituation, schedule faultSchedule) *faultFleet {
	t.Helper()
	f := &faultFleet{
		t: t, env: e, name: name, backend: backend, schedule: schedule,
		idp: idptest.New(idptest.Options{Clients: providerClients(), Lifetime: situation.lifetime}),
	}
	noStudies := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	server := e.serverConfig(serve(t, idptest.NewGate(idptest.GateConfig{State: f.idp.State, Handler: noStudies})).URL)
	server["TokenEndpoint"] = serve(t, f.idp).URL + "/token"
	hash, err := bcrypt.GenerateFromPassword([]byte(password), cheapestBcryptCost)
	must(t, err)
	if backend == "redis" {
		f.redis = e.startSharedRedis(t, name)
	}
	var ports []string
	for range faultFleetSize {
		ports = append(ports, freePort(t))
	}
	for i, port := range ports {
		config := proctest.SidecarConfig{
			Binary: os.Getenv(binaryVar), Name: fmt.Sprint(name, "-", i),
			Section: map[string]any{"CacheBackend": backend, "Servers": map[string]any{"pacs": server}},
			Users:   user + ":" + string(hash) + "\n", User: user, Password: password, Token: "canary-admin-word",
		}
		switch backend {
		case "gossip":
			config.Section["Gossip"] = gossipSettings(config.Name, port, ports)
		case "redis":
			config.Section["Redis"] = redisSettings(f.redis)
		}
		f.sidecars = append(f.sidecars, &faultSidecar{config: config})
	}
	if situation.usesKeys {
		f.useKeys(server)
	}
	must(t, f.startStopped())
	must(t, proctest.Eventually(t.Context(), waitfor.HangTimeout, f.checkReady))
	return f
}

// useKeys gives each sidecar its own private key in place of the secret in the server's settings.
func (f *faultFleet) useKeys(server map[string]any) {
	for _, s := range f.sidecars {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		must(f.t, err)
		der, err := x509.MarshalPKCS8PrivateKey(key)
		must(f.t, err)
		own := maps.Clone(server)
		delete(own, "ClientSecretFile")
		own["PrivateKeyFile"] = f.env.writeFile(f.t, s.config.Name+".key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
		s.config.Section["Servers"] = map[string]any{"pacs": own}
		if f.backend == "redis" {
			s.config.Section["EncryptionKey"] = sidecarFleetSecret // Without a common client secret, the instances need this to share.
		}
		s.key = key.Public()
	}
	f.registerKeysExcept(nil)
}

// registerKeysExcept makes the provider accept the keys of all sidecars but one, which may be nil.
func (f *faultFleet) registerKeysExcept(refused *faultSidecar) {
	var keys []crypto.PublicKey
	for _, s := range f.sidecars {
		if s != refused {
			keys = append(keys, s.key)
		}
	}
	f.idp.SetKeys(clientID(0), keys...)
}

// checkReady returns an error until each sidecar has derived its key and has found its peers.
func (f *faultFleet) checkReady(ctx context.Context) error {
	for _, s := range f.sidecars {
		if _, err := s.Do(ctx, http.MethodGet, "/dicomweb-oauth/live?ready", "", nil); err != nil {
			return err
		}
		cluster, err := s.readCluster(ctx)
		if err != nil {
			return err
		}
		if f.backend == "gossip" && len(cluster.Members) < faultFleetSize {
			return fmt.Errorf("%s has found %d members", s.Name, len(cluster.Members))
		}
	}
	return nil
}

// run sends the queries, and applies each step before the query that is due at its time. A query does
// not wait for earlier ones, and none is skipped after a slow step, so that a slow backend is spared nothing.
func (f *faultFleet) run(queries int) error {
	startedAt := time.Now()
	steps := f.schedule
	for n := range queries {
		due := time.Duration(n) * time.Second / fleetQueryRate
		time.Sleep(time.Until(startedAt.Add(due)))
		for ; len(steps) > 0 && steps[0].after <= due; steps = steps[1:] {
			if err := steps[0].apply(f); err != nil {
				return fmt.Errorf("%s, the step after %v: %w", f.name, due, err)
			}
		}
		f.lag = max(f.lag, time.Since(startedAt)-due)
		inService := slices.DeleteFunc(slices.Clone(f.sidecars), func(s *faultSidecar) bool { return !s.inService })
		s := inService[n%len(inService)]
		s.queries.Go(func() { f.sendQuery(s, due) })
	}
	for _, s := range f.sidecars {
		s.queries.Wait()
	}
	if len(steps) > 0 {
		return fmt.Errorf("%s has ended before its step after %v", f.name, steps[0].after)
	}
	return nil
}

func (f *faultFleet) sendQuery(s *faultSidecar, due time.Duration) {
	ctx, cancel := context.WithTimeout(f.t.Context(), waitfor.HangTimeout)
	defer cancel()
	if _, err := s.Data.Do(ctx, http.MethodGet, "/pacs/studies", "", nil); err != nil {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.failures = append(f.failures, fmt.Errorf("%s, after %v: %w", s.Name, due, err))
	}
}

// startStopped starts the sidecars that are not in service. It waits only until they listen, so they
// get queries before they have derived their keys or have found their peers.
func (f *faultFleet) startStopped() error {
	var all errgroup.Group
	for _, s := range f.sidecars {
		if !s.inService {
			all.Go(func() (err error) {
				s.Sidecar, err = f.env.StartSidecar(f.t.Context(), s.config)
				s.inService = true
				return err
			})
		}
	}
	return all.Wait()
}

func (f *faultFleet) restartAll() error {
	var all sync.WaitGroup
	for _, s := range f.sidecars {
		all.Go(s.stop)
	}
	all.Wait()
	return f.startStopped()
}

// leaderOrFirst returns the leader of a gossip fleet, or the first sidecar of another fleet.
func (f *faultFleet) leaderOrFirst() (*faultSidecar, error) {
	if f.backend != "gossip" {
		return f.sidecars[0], nil
	}
	cluster, err := f.sidecars[0].readCluster(f.t.Context())
	if err != nil {
		return nil, err
	}
	for _, s := range f.sidecars {
		if len(cluster.Leaders) == 1 && cluster.Leaders[0].Leader == s.Name {
			return s, nil
		}
	}
	return nil, fmt.Errorf("no sidecar is the leader: %+v", cluster.Leaders)
}

func (f *faultFleet) killOne() error {
	s, err := f.leaderOrFirst()
	if err == nil {
		s.kill()
	}
	return err
}

func (f *faultFleet) withdrawOneKey() error {
	s, err := f.leaderOrFirst()
	if err == nil {
		f.registerKeysExcept(s)
	}
	return err
}

func (f *faultFleet) killLeaderOrRedis() error {
	switch f.backend {
	case "gossip":
		return f.killOne()
	case "redis":
		f.redis.Kill()
	}
	return nil
}

func (f *faultFleet) beginOutage() error {
	f.idp.Always(idptest.Response{Kind: idptest.Raw, Status: http.StatusServiceUnavailable})
	return nil
}

func (f *faultFleet) endOutage() error {
	f.idp.ClearScript()
	return nil
}

func (f *faultFleet) revokeTokens() error {
	if f.idp.RevokeAll() == 0 {
		return errors.New("there is no token to revoke")
	}
	return nil
}

func (f *faultFleet) allowOneToken() error {
	f.idp.SetSingleToken(true)
	return nil
}

func (s *faultSidecar) readCluster(ctx context.Context) (diagnosis.ClusterStatus, error) {
	var response struct{ Data diagnosis.ClusterStatus }
	err := s.Get(ctx, "/dicomweb-oauth/cluster", &response)
	return response.Data, err
}

func (s *faultSidecar) stop() {
	s.leaveService()
	s.Stop()
}

func (s *faultSidecar) kill() {
	s.leaveService()
	s.Kill()
}

// leaveService waits for the sidecar's queries, because a query that is cut off says nothing about the backend.
func (s *faultSidecar) leaveService() {
	s.inService = false
	s.queries.Wait()
}
