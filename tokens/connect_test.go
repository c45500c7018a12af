package tokens

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/provider"
)

// Delays that Orthanc itself would tolerate still yield a token: a fallback to a second DNS server,
// a slow proxy, or a slow provider.
func TestSlowProvider_SlowConnectionOrResponseStillYieldsAToken(t *testing.T) {
	for _, c := range []struct {
		name              string
		connectTime, took time.Duration
		hint              string // expected in the errors of callers that time out
	}{
		{"connecting takes 5 s", 5 * time.Second, 0, ""},
		{"connecting takes 25 s", 25 * time.Second, 0, "DNS"},
		{"an answer after 8 s", 0, 8 * time.Second, ""},
		{"an answer after 12 s", 0, 12 * time.Second, "provider is slow"},
		{"an answer after 55 s", 0, 55 * time.Second, "provider is slow"},
		{"both", 9 * time.Second, 30 * time.Second, "provider is slow"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newFakeProvider(time.Hour)
				p.connectTime, p.latency = c.connectTime, c.took
				proc, began := newTestProcess(t, p), time.Now()
				for {
					calledAt := time.Now()
					_, err := proc.source.Token(t.Context())
					if time.Since(calledAt) > backend.FlightBudget {
						t.Errorf("a caller waited %v", time.Since(calledAt))
					}
					if err == nil {
						break
					}
					if e := newError("s", err); e.Code != provider.CodeTimeout || c.hint == "" || time.Since(began) > 15*time.Second && !strings.Contains(e.Hint, c.hint) {
						t.Errorf("%v after %v, hint %q", err, time.Since(began), e.Hint)
					}
					if time.Since(began) > 2*time.Minute {
						t.Fatal("no token")
					}
					time.Sleep(time.Second)
				}
				if took := time.Since(began); took > c.connectTime+c.took+2*time.Second || p.requestCount() != 1 {
					t.Errorf("token after %v, %d requests", took, p.requestCount())
				}
			})
		})
	}
}

func TestSlowProvider_ConnectionThatFailsLateReportsItsCause(t *testing.T) {
	for name, newBackend := range map[string]func(*testing.T) backend.Backend{
		"memory": func(*testing.T) backend.Backend { return backend.NewMemory(nil) },
		"gossip": func(t *testing.T) backend.Backend { return newGossipFleet(t)() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cause := &provider.Error{Code: provider.CodeTLS, Reach: provider.Unreachable, Hint: "trust the CA", Err: errors.New("unknown authority")}
				p := newFakeProvider(time.Hour)
				p.connectTime = slowConnectThreshold + time.Second
				p.connectErr = cause
				m := mustOpen(t, Config{Backend: newBackend(t)}, namedServer("archive", 1, p))
				for call := range 10 { // Some of the calls fall into a backoff.
					_, err := m.Sources()[0].Token(t.Context())
					if e := newError("archive", err); !errors.Is(err, cause) || e.Code != cause.Code || e.Hint != cause.Hint {
						t.Fatalf("call %d: got %s (%v), want the cause with its code and hint", call, e.Code, err)
					}
					time.Sleep(time.Duration(call) * time.Second)
				}
			})
		})
	}
}

// The token arrives after all callers have timed out, and the next request finds it in the cache.
func TestSlowProvider_TokenIsCachedAfterItsCallersTimedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		p.latency = 20 * time.Second
		proc := newTestProcess(t, p)
		if _, err := proc.source.Token(t.Context()); err == nil {
			t.Error("a token was returned before the provider responded")
		}
		time.Sleep(time.Minute)
		began := time.Now()
		proc.expectToken("tok-1")
		if time.Since(began) != 0 || p.requestCount() != 1 {
			t.Errorf("after %v and %d requests", time.Since(began), p.requestCount())
		}
	})
}

// Each server of a client has its own connection to the provider. All of them use the one that has
// been opened, even after its caller has given up.
func TestSlowProvider_ServersOfOneClientShareTheOpenConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Minute)
		p.connectTime = 5 * time.Second
		proc := newTestProcess(t, p)
		both := []*Source{proc.source, proc.mustSet(SourceConfig{Name: "second", Credential: testCredential("s"), Provider: p})}
		for _, opens := range both {
			for _, s := range both {
				began := time.Now()
				if _, err := opens.cred.Load().fill(t.Context()); !backend.IsOpening(err) || backend.AsRefusal(err).Probe(t.Context()) != nil {
					t.Fatalf("got %v, want a pending connection attempt", err)
				}
				if _, err := s.Token(t.Context()); err != nil || time.Since(began) != p.connectTime {
					t.Errorf("%s over the connection of %s: %v after %v", s.Name(), opens.Name(), err, time.Since(began))
				}
				time.Sleep(2 * time.Minute)
			}
		}
	})
}
