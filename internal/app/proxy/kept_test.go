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

// moving is an archive whose name leads to one of two hosts.
type moving struct {
	*rig
	leads   atomic.Int32 // which host the name leads to
	addrs   [2]netip.Addr
	served  [2]atomic.Int32 // requests
	dialled atomic.Int32
	header  http.Header // of each answer
	size    int64       // of each upload; 0: queries, which have connections of their own
}

func inMovingBubble(t *testing.T, header http.Header, story func(t *testing.T, m *moving)) {
	t.Helper()
	t.Run("uploads", func(t *testing.T) { (&moving{header: header, size: 200_000}).inBubble(t, story) })
	t.Run("queries", func(t *testing.T) { (&moving{header: header}).inBubble(t, story) })
}

func (m *moving) inBubble(t *testing.T, story func(t *testing.T, m *moving)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		on := place{host: network.Host("10.0.0.1")}
		m.rig = newRigOn(t, on, status(500), nil)
		for i := range m.addrs {
			h := network.Host(fmt.Sprintf("10.0.1.%d", i+1))
			m.addrs[i] = h.Addr()
			l, err := h.Listen(t.Context(), netip.AddrPortFrom(h.Addr(), 80))
			must(t, err)
			s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
				m.served[i].Add(1)
				maps.Copy(w.Header(), m.header)
				size(w, req)
			}))
			must(t, s.Listener.Close())
			s.Listener = l
			s.Start()
			t.Cleanup(s.Close)
		}
		transport, err := NewTransport(TransportConfig{dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			m.dialled.Add(1)
			return on.host.Dial(ctx, netip.AddrPortFrom(m.addrs[m.leads.Load()], 80))
		}})
		must(t, err)
		t.Cleanup(transport.CloseIdleConnections)
		base, err := url.Parse("http://archive.example/dicom-web/")
		must(t, err)
		must(t, m.proxy.SetUpstreams([]Upstream{{Name: "pacs", URL: base, Source: m.source, Transport: transport}}))
		story(t, m)
	})
}

// busy sends a request each second, for so long.
func (m *moving) busy(d time.Duration) {
	m.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(keepFor / 3) {
		m.once()
	}
}

func (m *moving) once() {
	m.t.Helper()
	body := newPattern(m.size)
	req := m.request(http.MethodPost, "/pacs/studies", io.NopCloser(body))
	if m.size == 0 {
		req = m.request(http.MethodGet, "/pacs/studies", nil)
	}
	resp, got := m.do(req)
	want(m.t, "status", resp.StatusCode, 200)
	want(m.t, "size and sum", got, fmt.Sprintf("%d %x", m.size, body.sum.Sum32()))
}

// A busy server's name is followed, and whoever asks seldom finds no old connection.
func TestKept_ConnectionsAreNoOlderThanABurst(t *testing.T) {
	inMovingBubble(t, nil, func(t *testing.T, m *moving) {
		m.busy(30 * time.Second)
		if n := m.dialled.Load(); n > 4 {
			t.Errorf("%d connections in half a minute", n)
		}
		m.leads.Store(1)
		m.busy(renewEvery + time.Second)
		before := m.served[0].Load()
		m.busy(10 * time.Second)
		want(t, "requests to the host that was drained", m.served[0].Load(), before)
		made := m.dialled.Load()
		time.Sleep(2 * keepFor)
		m.once()
		want(t, "connections after a rest", m.dialled.Load(), made+1)
	})
}
