package proxy

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/testkit/memnet"
)

// movingArchive is an archive whose name resolves to one of two hosts.
type movingArchive struct {
	*proxyFixture
	currentHost atomic.Int32 // the index of the host that the name resolves to
	addrs       [2]netip.Addr
	served      [2]atomic.Int32 // the number of requests for each host
	dialled     atomic.Int32
	header      http.Header   // added to each response
	size        int64         // the size of each upload; 0 to send queries instead
	roundTrip   time.Duration // between the proxy and the archive
	keepAlive   time.Duration // the archive closes a connection that is idle for so long; 0 for never
}

func withMovingArchive(t *testing.T, header http.Header, test func(t *testing.T, m *movingArchive)) {
	t.Helper()
	t.Run("uploads", func(t *testing.T) { (&movingArchive{header: header, size: 200_000}).run(t, test) })
	t.Run("queries", func(t *testing.T) { (&movingArchive{header: header}).run(t, test) })
}

func (m *movingArchive) run(t *testing.T, test func(t *testing.T, m *movingArchive)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		env := fixtureEnv{host: network.Host("10.0.0.1")}
		m.proxyFixture = newFixtureOn(t, env, respondWith(500), nil)
		for i := range m.addrs {
			h := network.Host(fmt.Sprintf("10.0.1.%d", i+1))
			m.addrs[i] = h.Addr()
			network.SetDelay(env.host.Addr().String(), h.Addr().String(), m.roundTrip/2)
			network.SetDelay(h.Addr().String(), env.host.Addr().String(), m.roundTrip/2)
			l, err := h.Listen(t.Context(), netip.AddrPortFrom(h.Addr(), 80))
			must(t, err)
			s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
				m.served[i].Add(1)
				maps.Copy(w.Header(), m.header)
				echoSizeAndChecksum(w, req)
			}))
			must(t, s.Listener.Close())
			s.Listener = l
			s.Config.IdleTimeout = m.keepAlive
			s.Start()
			t.Cleanup(s.Close)
		}
		transport, err := NewTransport(TransportConfig{dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			m.dialled.Add(1)
			return env.host.Dial(ctx, netip.AddrPortFrom(m.addrs[m.currentHost.Load()], 80))
		}})
		must(t, err)
		t.Cleanup(transport.CloseIdleConnections)
		base, err := url.Parse("http://archive.example/dicom-web/")
		must(t, err)
		must(t, m.proxy.SetUpstreams([]Upstream{{Name: "pacs", URL: base, Source: m.source, Transport: transport}}))
		test(t, m)
	})
}

// sendRequestsFor sends three requests a second for the duration d.
func (m *movingArchive) sendRequestsFor(d time.Duration) {
	m.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second / 3) {
		m.sendRequest()
	}
}

func (m *movingArchive) sendRequest() {
	m.t.Helper()
	body := newPatternReader(m.size)
	req := m.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(body))
	if m.size == 0 {
		req = m.newRequest(http.MethodGet, "/pacs/studies", nil)
	}
	resp, got := m.do(req)
	wantEqual(m.t, "status", resp.StatusCode, 200)
	wantEqual(m.t, "size and sum", got, fmt.Sprintf("%d %x", m.size, body.sum.Sum32()))
}

// Under constant load, the proxy follows a change in DNS. After a pause, it does not reuse an old
// connection.
func TestConnections_AreRecycledAndExpireWhenIdle(t *testing.T) {
	withMovingArchive(t, nil, func(t *testing.T, m *movingArchive) {
		m.sendRequestsFor(30 * time.Second)
		if n := m.dialled.Load(); n > 4 {
			t.Errorf("%d connections in half a minute", n)
		}
		m.currentHost.Store(1)
		m.sendRequestsFor(connRecycleInterval + time.Second)
		before := m.served[0].Load()
		m.sendRequestsFor(10 * time.Second)
		wantEqual(t, "requests to the host that was drained", m.served[0].Load(), before)
		made := m.dialled.Load()
		time.Sleep(2 * idleConnTimeout)
		m.sendRequest()
		wantEqual(t, "connections after a rest", m.dialled.Load(), made+1)
	})
}

// The archive closes idle connections after one second, as Orthanc does. The news of that takes half a round
// trip, and an upload that is sent in the meantime fails.
func TestConnections_NoUploadMeetsAnArchiveThatClosesIdleOnes(t *testing.T) {
	for _, roundTrip := range []time.Duration{40 * time.Millisecond, 280 * time.Millisecond} {
		t.Run(roundTrip.String(), func(t *testing.T) {
			archive := &movingArchive{size: 1000, roundTrip: roundTrip, keepAlive: time.Second}
			archive.run(t, func(_ *testing.T, m *movingArchive) {
				for pause := 505 * time.Millisecond; pause < 1100*time.Millisecond; pause += 10 * time.Millisecond {
					m.sendRequest()
					time.Sleep(pause)
				}
			})
		})
	}
}
