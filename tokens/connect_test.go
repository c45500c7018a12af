package tokens

import (
	"context"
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
	synctest.Test(t, func(t *testing.T) {
		cause := &provider.Error{Code: provider.CodeTimeout, Reach: provider.Unreachable, Hint: "check the firewall", Err: context.DeadlineExceeded}
		p := newFakeProvider(time.Hour)
		p.connectTime = 30 * time.Second
		p.connectErr = cause
		m := mustOpen(t, Config{Backend: newGossipFleet(t)()}, namedServer("archive", 1, p))
		named := 0
		for range 20 {
			began := time.Now()
			_, err := m.Sources()[0].Token(t.Context())
			if errors.Is(err, cause) {
				named++
			} else if took := time.Since(began); took < time.Second {
				t.Fatalf("after %v: %v", took, err)
			}
			time.Sleep(time.Second)
		}
		if named == 0 {
			t.Error("no caller has got the cause")
		}
	})
}
