package node

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/gossip"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/memnet"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/tokens"
)

// quietSite has an identity provider and an archive that nodes reach without a network, in virtual time.
type quietSite struct {
	*testing.T
	idp             *idptest.IdP
	isProviderGone  atomic.Bool
	archiveStatus   atomic.Int32 // 0 refuses the connection
	archivePause    atomic.Int32 // the archive's Retry-After
	tokenRequests   atomic.Int32
	archiveRequests atomic.Int32
}

const quietTokenLife = 10 * time.Minute

var providerDown = idptest.Response{Kind: idptest.Empty, Status: http.StatusServiceUnavailable}

func atQuietSite(t *testing.T, name string, test func(*quietSite)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			s := &quietSite{T: t, idp: idptest.New(idptest.Options{Lifetime: quietTokenLife, Clients: []idptest.Client{{ID: clientID, Secrets: []string{oldSecret}}}})}
			s.archiveStatus.Store(http.StatusOK)
			test(s)
		})
	})
}

// RoundTrip implements http.RoundTripper.
func (s *quietSite) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	refused := &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	if r.URL.Path == "/token" {
		if s.tokenRequests.Add(1); s.isProviderGone.Load() {
			return nil, refused
		}
		s.idp.ServeHTTP(w, r)
		return w.Result(), nil
	}
	s.archiveRequests.Add(1)
	status := int(s.archiveStatus.Load())
	if status == 0 {
		return nil, refused
	}
	if r.Body != nil {
		_, _ = io.Copy(io.Discard, r.Body)
	}
	if s.idp.State(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")) != idptest.Live {
		status = http.StatusUnauthorized
	}
	w.Header().Set("Retry-After", fmt.Sprint(s.archivePause.Load()))
	w.WriteHeader(status)
	return w.Result(), nil
}

func (s *quietSite) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// start starts a node that keeps its tokens in cache.
func (s *quietSite) start(cache backend.Backend) *Node {
	env := testEnv{tokenURL: "https://idp.invalid/token", archiveURL: "https://pacs.invalid/dicom-web"}
	n, err := newNode(s.T, parseSection(s.T, env.configSection(secretFile(s.T, oldSecret), nil)), slog.New(slog.DiscardHandler))
	s.must(err)
	n.tokens, err = tokens.New(tokens.Config{Backend: cache})
	s.must(err)
	n.closers = append(n.closers, n.tokens.Close)
	n.clients.fleetSecret.memoryOnly = false
	server := n.currentState().servers[0]
	tokenConfig, err := server.loadTokenConfig()
	s.must(err)
	tokenConfig.Client.Transport = s
	server.transport = s
	server.source, err = n.tokens.SetServer(tokenConfig)
	s.must(err)
	s.must(n.setUpstreams())
	s.must(n.Start())
	return n
}

func (s *quietSite) query(n *Node) int {
	w := httptest.NewRecorder()
	n.Data().ServeHTTP(w, httptest.NewRequestWithContext(s.Context(), http.MethodGet, "/pacs/studies", nil))
	return w.Code
}

func (s *quietSite) upload(n *Node) {
	r := httptest.NewRequestWithContext(s.Context(), http.MethodPost, "/pacs/studies", strings.NewReader("images"))
	r.Header.Set("Content-Type", `multipart/related; type="application/dicom"; boundary=b`)
	n.Data().ServeHTTP(httptest.NewRecorder(), r)
}

// idle lets time pass, and checks how many requests the provider and the archive get meanwhile.
func (s *quietSite) idle(period time.Duration, wantTokenRequests, wantArchiveRequests int32) {
	s.Helper()
	synctest.Wait()
	s.tokenRequests.Store(0)
	s.archiveRequests.Store(0)
	time.Sleep(period)
	synctest.Wait()
	if provider, archive := s.tokenRequests.Load(), s.archiveRequests.Load(); provider != wantTokenRequests || archive != wantArchiveRequests {
		s.Errorf("in %v, the provider got %d requests and the archive %d, want %d and %d", period, provider, archive, wantTokenRequests, wantArchiveRequests)
	}
}

func (s *quietSite) wantHealthy(n *Node, want bool) {
	s.Helper()
	if status := n.status(s.Context()); (status.Status == diagnosis.Healthy) != want {
		s.Errorf("the status is %s: %s", status.Status, status.Sending.Text)
	}
}

// Version 1.11.0 makes no request in these hours either.
func TestIdleHour_CausesNoRequest(t *testing.T) {
	for name, prepare := range map[string]func(*quietSite, *Node){
		"unused":           func(*quietSite, *Node) {},
		"working provider": func(s *quietSite, n *Node) { s.query(n) },
		"wrong secret": func(s *quietSite, n *Node) {
			s.idp.SetSecrets(clientID, "another")
			s.query(n)
			s.wantHealthy(n, false)
		},
		"wrong secret at a renewal": func(s *quietSite, n *Node) {
			s.query(n)
			s.idp.SetSecrets(clientID, "another")
			time.Sleep(quietTokenLife - time.Minute)
			s.query(n)
			time.Sleep(10 * time.Second)
			s.wantHealthy(n, false)
		},
		"outage that only the doctor has met": func(s *quietSite, n *Node) {
			s.idp.Always(providerDown)
			_, _ = n.currentState().servers[0].tokenForDoctor(s.Context())
		},
	} {
		atQuietSite(t, name, func(s *quietSite) {
			n := s.start(backend.NewMemory(nil))
			prepare(s, n)
			s.idle(time.Hour, 0, 0)
		})
	}
}

func TestOutageRetry_EndsTheAlarmOfTheProviderForGood(t *testing.T) {
	outages := map[string]func(*quietSite){
		"503": func(s *quietSite) { s.idp.Always(providerDown) },
		"500": func(s *quietSite) {
			s.idp.Always(idptest.Response{Kind: idptest.Empty, Status: http.StatusInternalServerError})
		},
		"no connection": func(s *quietSite) { s.isProviderGone.Store(true) },
	}
	for outage, begin := range outages {
		for moment, c := range map[string]struct {
			tokenAge  time.Duration
			isRevoked bool
			status    int
			probes    int32
		}{
			"renewal":   {tokenAge: quietTokenLife - time.Minute, status: http.StatusOK},
			"expiry":    {tokenAge: 2 * quietTokenLife},
			"rejection": {tokenAge: time.Minute, isRevoked: true, probes: 2},
		} {
			atQuietSite(t, outage+" at the "+moment, func(s *quietSite) {
				n := s.start(backend.NewMemory(nil))
				s.query(n)
				time.Sleep(c.tokenAge + time.Second)
				begin(s)
				if c.isRevoked {
					s.idp.RevokeAll()
				}
				if status := s.query(n); (status == http.StatusOK) != (c.status == http.StatusOK) {
					s.Errorf("the query got %d", status)
				}
				time.Sleep(15 * time.Second)
				s.wantHealthy(n, false)
				s.idp.ClearScript()
				s.isProviderGone.Store(false)
				s.idle(time.Minute, 1, c.probes)
				s.wantHealthy(n, true)
				s.idle(time.Hour, 0, 0)
				s.wantHealthy(n, true)
			})
		}
	}
}

func TestOutageRetry_OfATokenRequest(t *testing.T) {
	atQuietSite(t, "obeys Retry-After", func(s *quietSite) {
		n := s.start(backend.NewMemory(nil))
		s.idp.Script(idptest.Response{Kind: idptest.Throttle, RetryAfter: "330"})
		s.query(n)
		s.idle(330*time.Second, 0, 0)
		s.idle(time.Minute, 1, 0)
		s.wantHealthy(n, true)
	})
	atQuietSite(t, "stops at a wrong secret", func(s *quietSite) {
		n := s.start(backend.NewMemory(nil))
		s.isProviderGone.Store(true)
		s.query(n)
		s.idle(10*time.Minute+30*time.Second, 10, 0)
		s.idp.SetSecrets(clientID, "another")
		s.isProviderGone.Store(false)
		time.Sleep(time.Minute)
		s.idle(time.Hour, 0, 0)
		s.wantHealthy(n, false)
	})
}

func TestOutageRetry_OfAQuery(t *testing.T) {
	failQuery := func(s *quietSite) *Node {
		n := s.start(backend.NewMemory(nil))
		s.archiveStatus.Store(0)
		s.query(n)
		s.idle(2*time.Minute+time.Second, 0, 2)
		s.wantHealthy(n, false)
		return n
	}
	atQuietSite(t, "obeys Retry-After and ends the alarm", func(s *quietSite) {
		n := failQuery(s)
		s.archiveStatus.Store(http.StatusServiceUnavailable)
		s.archivePause.Store(150)
		s.idle(3*time.Minute, 0, 1)
		s.archiveStatus.Store(http.StatusOK)
		s.idle(time.Hour, 0, 1)
		s.wantHealthy(n, true)
	})
	atQuietSite(t, "stops at a refusal without recording it", func(s *quietSite) {
		n := failQuery(s)
		before := n.proxy.Record("pacs")
		s.archiveStatus.Store(http.StatusForbidden)
		time.Sleep(time.Minute + 30*time.Second)
		s.idle(time.Hour, 0, 0)
		if after := n.proxy.Record("pacs"); after.Archive.Problem != before.Archive.Problem || n.proxy.FailureCount() != 1 {
			s.Errorf("the archive's status was %+v, and is %+v", before.Archive, after.Archive)
		}
		s.archiveStatus.Store(0)
		s.query(n)
		s.archiveStatus.Store(http.StatusOK)
		s.idle(time.Hour, 0, 1) // The next outage has its own retries.
	})
	atQuietSite(t, "ends no failure of uploads", func(s *quietSite) {
		n := failQuery(s)
		s.upload(n)
		s.query(n)
		s.archiveStatus.Store(http.StatusOK)
		s.idle(time.Hour, 0, 0)
		s.wantHealthy(n, false)
	})
}

func TestOutageRetry_OfTenIdleInstancesStaysWithinTheFleetsBackoff(t *testing.T) {
	testenv.SkipIfShort(t)
	const documentedPerMinute = 13 // See "Outages" in docs/design/protocol.md.
	for name, spacing := range map[string]time.Duration{"started together": 0, "started apart": 6 * time.Second} {
		atQuietSite(t, name, func(s *quietSite) {
			s.Cleanup(func() { time.Sleep(15 * time.Second) }) // The goroutines of memberlist outlive its shutdown.
			network := memnet.New(1)
			var fleet []*Node
			for i := range 10 {
				addr := fmt.Sprint("10.0.0.", i+1)
				member, err := gossip.NewMember(cluster.Config{
					Name: fmt.Sprint("orthanc-", i), BindAddr: addr, BindPort: 7946, Peers: []string{"10.0.0.1"},
					Secrets: [][]byte{[]byte("0123456789abcdef0123456789abcdef")}, Network: network.Host(addr),
				})
				s.must(err)
				fleet = append(fleet, s.start(member))
				time.Sleep(spacing)
			}
			time.Sleep(10 * time.Second)
			s.idp.Always(providerDown)
			for _, n := range fleet {
				s.query(n)
				s.wantHealthy(n, false)
			}
			time.Sleep(15 * time.Second)
			var perMinute []int32
			for range 5 {
				s.tokenRequests.Store(0)
				time.Sleep(time.Minute)
				count := s.tokenRequests.Load()
				if perMinute = append(perMinute, count); count == 0 || count > documentedPerMinute {
					s.Errorf("%d token requests in a minute", count)
				}
			}
			s.Log("token requests in each minute:", perMinute)
			s.idp.ClearScript()
			s.idle(2*time.Minute, 1, 0)
			for _, n := range fleet {
				s.wantHealthy(n, true)
			}
		})
	}
}

// A provider that returns its cached token, as Azure's managed identity does, leaves no new token for a second attempt.
func TestOutageRetry_OfARejectionAtAProviderThatRepeatsItsToken(t *testing.T) {
	reject := func(s *quietSite, queries int) *Node {
		n := s.start(backend.NewMemory(nil))
		s.idp.Always(idptest.Response{Repeat: true})
		s.query(n)
		time.Sleep(time.Minute + time.Second)
		s.archiveStatus.Store(http.StatusUnauthorized)
		for range queries {
			s.query(n)
		}
		s.wantHealthy(n, false)
		return n
	}
	atQuietSite(t, "ends the alarm of a stray 401", func(s *quietSite) {
		n := reject(s, 1)
		s.archiveStatus.Store(http.StatusOK)
		s.idle(time.Minute, 0, 1)
		s.wantHealthy(n, true)
		s.idle(time.Hour, 0, 0)
	})
	atQuietSite(t, "asks only once", func(s *quietSite) {
		n := reject(s, 1)
		time.Sleep(time.Minute + 30*time.Second)
		s.idle(time.Hour, 0, 0)
		s.wantHealthy(n, false)
	})
	atQuietSite(t, "does not doubt two rejections", func(s *quietSite) {
		n := reject(s, 2)
		s.idle(time.Hour, 0, 0)
		s.wantHealthy(n, false)
	})
}
