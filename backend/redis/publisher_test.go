package redis_test

import (
	"bytes"
	"context"
	"net"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/redistest"
)

// Some services allow a script only the hash slot of its keys, which is not that of the channel.
func TestPublisher_NoScriptPublishes(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	m := newMember(t, configFor(s))
	stopMonitor := s.Monitor()
	exerciseAllOperations(t, m)
	m.Close(t.Context())
	published := 0
	for line := range strings.Lines(strings.ToLower(stopMonitor())) {
		if strings.Contains(line, `] "publish"`) {
			published++
			if strings.Contains(line, " lua]") {
				t.Errorf("a script has published: %s", line)
			}
		}
	}
	if published == 0 {
		t.Error("nothing was published")
	}
}

// publishHangingConn is a connection on which PUBLISH never arrives, and so gets no response.
type publishHangingConn struct{ net.Conn }

func (c publishHangingConn) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte("\r\npublish\r\n")) {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// The timeouts are generous, so an operation that waited for a hanging PUBLISH would not end in time.
func TestPublisher_FailureChangesNoResultOrStatus(t *testing.T) {
	for _, fault := range []string{"denied", "hangs"} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			s, p := redistest.Start(t), &fakeProvider{}
			cfg, registry := configFor(s), prometheus.NewRegistry()
			cfg.Registerer = registry
			if fault == "denied" {
				s.Do("ACL", "SETUSER", "default", "-publish")
			} else {
				cfg.Options.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
					conn, err := new(net.Dialer).DialContext(ctx, network, addr)
					return publishHangingConn{conn}, err
				}
			}
			m := newMember(t, cfg)
			first := mustFill(t, m, backend.Stamp{}, p.fill)
			mustReplace(t, m, rejectedBy(first.Stamp, serverX), p.fill)
			ctx, report := backend.WithDeleteReport(t.Context())
			if existed, err := m.Delete(ctx, key); !existed || err != nil || len(report.Unconfirmed()) > 0 {
				t.Errorf("existed: %v, error %v, unconfirmed: %v", existed, err, report.Unconfirmed())
			}
			if ok, reason, _ := m.State(); !ok || mustCountErrors(t, registry, "") > 0 {
				t.Errorf("state %s, %v errors", reason, mustCountErrors(t, registry, ""))
			}
		})
	}
}

func TestPublisher_AnnouncesTheLastChangeBeforeClose(t *testing.T) {
	t.Parallel()
	s := redistest.StartPlain(t)
	leaving, other := newMember(t, configFor(s)), newMember(t, configFor(s))
	knownFloor := watchFloor(other)
	first := mustFill(t, leaving, backend.Stamp{}, (&fakeProvider{}).fill)
	awaitServed(t, other, first.Stamp)
	awaitSubscribers(t, s, 2)
	mustDelete(t, leaving)
	leaving.Close(t.Context())
	eventually(t, func() error {
		return errorUnless(knownFloor() == first.Gen, "the other node has not learned of the delete")
	})
}

func TestDelete_ReportsThatRedisWasNotReached(t *testing.T) {
	t.Parallel()
	m, _ := newCutOffMember(t, redistest.StartPlain(t))
	ctx, report := backend.WithDeleteReport(t.Context())
	if _, err := m.Delete(ctx, key); err == nil || len(report.Unconfirmed()) != 1 {
		t.Errorf("error %v, unconfirmed: %v", err, report.Unconfirmed())
	}
}

func TestClear_DeletesEveryKeyLocallyIfItsTimeRunsOut(t *testing.T) {
	t.Parallel()
	m := newMember(t, configFor(redistest.StartPlain(t)))
	keys := []string{key, strings.Repeat("b", 64), strings.Repeat("c", 64)}
	for _, k := range keys {
		if _, err := m.Fill(t.Context(), k, backend.Want{}, (&fakeProvider{}).fill); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	m.Watch(func(_ string, c backend.Change) {
		if c.Floor > 0 {
			cancel()
		}
	})
	if m.Clear(ctx) == nil {
		t.Error("no error")
	}
	for _, k := range keys {
		if exists, _ := m.Exists(t.Context(), k); exists {
			t.Errorf("%s is left", k)
		}
	}
}
