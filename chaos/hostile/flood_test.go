//go:build chaos

package hostile

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"
	"time"

	"orthanc-oauth/chaos/flood"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/util/taskgroup"
)

// maxGrowth is the promised limit on the growth of memory during a flood, in MiB (chaos/faults.md, 55).
const maxGrowth = 64

// floodDuration is the least time that each flood lasts. It goes on until all requests are made.
const floodDuration = 5 * time.Second

// floodClient attacks one port without credentials, from an address that no node has.
type floodClient struct {
	to   string
	junk []byte
}

const attackerAddress = "127.0.0.9"

func (fc *floodClient) dial(ctx context.Context, network string) (net.Conn, error) {
	d := net.Dialer{Timeout: 2 * time.Second, LocalAddr: &net.TCPAddr{IP: net.ParseIP(attackerAddress)}}
	if network == "udp" {
		d.LocalAddr = &net.UDPAddr{IP: net.ParseIP(attackerAddress)}
	}
	return d.DialContext(ctx, network, fc.to)
}

// floodAttack is one kind of flood. Its workers call step at most count times in total.
type floodAttack struct {
	name    string
	count   int
	workers int
	step    func(fc *floodClient, ctx context.Context)
}

var floodAttacks = []floodAttack{
	{"none", 0, 0, nil},
	{"60 x 20 MiB frames, no key", 60, 60, (*floodClient).sendHugeFrame},
	{"2,000 idle connections", 2000, 2000, (*floodClient).holdIdleConn},
	{"5,000 short garbage connections", 5000, 16, (*floodClient).sendGarbage},
	{"slowloris, 2,000 connections", 2000, 400, (*floodClient).dripHandshake},
	{"UDP garbage, 100,000 packets", 2000, 2, (*floodClient).sendGarbagePackets},
}

// run performs the attack until ctx is done and returns how many steps it completed.
func (a floodAttack) run(ctx context.Context, fc *floodClient) (done int) {
	work := make(chan struct{}, a.count)
	for range a.count {
		work <- struct{}{}
	}
	close(work)
	var all sync.WaitGroup
	var mu sync.Mutex
	for range a.workers {
		all.Go(func() {
			for range work {
				if ctx.Err() != nil {
					return
				}
				a.step(fc, ctx)
				mu.Lock()
				done++
				mu.Unlock()
			}
		})
	}
	all.Wait()
	return done
}

// withConn calls f with a connection that is closed when ctx is done.
func (fc *floodClient) withConn(ctx context.Context, f func(c net.Conn)) {
	c, err := fc.dial(ctx, "tcp")
	if err != nil {
		return // the node is expected to refuse or evict connections
	}
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	defer stop()
	defer func() { _ = c.Close() }()
	f(c)
}

// sendHugeFrame announces a 20 MiB message in memberlist's own framing and sends it.
func (fc *floodClient) sendHugeFrame(ctx context.Context) {
	fc.withConn(ctx, func(c net.Conn) {
		_, _ = c.Write([]byte{10, 0x01, 0x40, 0x00, 0x00}) // an encrypted message of 20 MiB
		for range 20 {
			if _, err := c.Write(fc.junk); err != nil {
				return
			}
		}
	})
}

// holdIdleConn holds a connection until the node closes it or the attack ends.
func (fc *floodClient) holdIdleConn(ctx context.Context) {
	fc.withConn(ctx, func(c net.Conn) { _, _ = io.Copy(io.Discard, c) })
}

func (fc *floodClient) sendGarbage(ctx context.Context) {
	fc.withConn(ctx, func(c net.Conn) {
		_, _ = c.Write(fc.junk[:512])
		_ = c.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
		_, _ = io.Copy(io.Discard, c)
	})
}

// dripHandshake sends a TLS handshake one byte at a time.
func (fc *floodClient) dripHandshake(ctx context.Context) {
	fc.withConn(ctx, func(c net.Conn) {
		for _, b := range append([]byte{22, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3}, fc.junk[:200]...) {
			if _, err := c.Write([]byte{b}); err != nil {
				return
			}
			taskgroup.Sleep(ctx, 100*time.Millisecond)
		}
	})
}

// sendGarbagePackets sends fifty UDP packets of different sizes.
func (fc *floodClient) sendGarbagePackets(ctx context.Context) {
	c, err := fc.dial(ctx, "udp")
	if err != nil {
		return
	}
	defer func() { _ = c.Close() }()
	for i := range 50 {
		_, _ = c.Write(fc.junk[:1+i*29])
	}
}

// floodResult holds the measurements of one attack.
type floodResult struct {
	attack           string
	done             int
	idleMiB, peakMiB float64 // resident memory of the attacked node
	cold             []time.Duration
	warm             []time.Duration // latencies of cached requests, which show how busy the machine is
	failed           []error
}

// A request between peers counts as unanswered if it takes longer than the nodes allow each other.
// The latencies in the table depend on the machine, and are only reported.
func TestUnauthenticatedFlood_CostsLittleMemoryAndDelaysNoRequest(t *testing.T) {
	tg := newTargetFleet(t, fleetOptions{keys: 24})
	tg.warmCaches(t)
	attacked, requester := tg.nodes[0], tg.nodes[2]
	fc := &floodClient{to: "127.0.0.1:" + strconv.Itoa(tg.gossipPorts[0]), junk: make([]byte, 1<<20)}
	rand.Read(fc.junk)
	load := tg.startTraffic(t, tg.nodes[1], tg.nodes[2])
	var results []floodResult
	for _, a := range floodAttacks {
		results = append(results, tg.measureFlood(t, a, fc, attacked, requester))
	}
	sends := load.stopAndAssertSuccess(t)
	silent := 0.0
	for _, n := range tg.nodes {
		lost, err := sumMetric(t.Context(), n, "orthanc_oauth_gossip_peer_requests_total", `"silent"`)
		must(t, err)
		silent += lost
	}
	reportFloodResults(t, results)
	t.Logf("%d requests on established connections, 0 failed; %.0f requests between peers went unanswered", sends, silent)
	if silent > 0 {
		t.Errorf("%.0f requests between peers went unanswered", silent)
	}
	tg.waitUntilJoined(t)
}

// measureFlood attacks one node while another makes uncached requests for keys that it does not
// lead.
func (tg *targetFleet) measureFlood(t *testing.T, a floodAttack, fc *floodClient, attacked, requester *proctest.Sidecar) floodResult {
	t.Helper()
	before, _, err := flood.Memory(attacked.Pid)
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r := floodResult{attack: a.name, idleMiB: before, peakMiB: before}
	var attacking sync.WaitGroup
	if a.workers > 0 {
		attacking.Go(func() { r.done = a.run(ctx, fc) })
	}
	keys := tg.keysNotLedBy(t, requester)
	for _, key := range keys {
		// Spread the requests over the attack. Each key is used once per attack, because a node
		// requests a token for one key at most once in 5 s.
		taskgroup.Sleep(ctx, floodDuration/time.Duration(len(keys)))
		r.measureRequests(ctx, requester, key)
		if now, _, err := flood.Memory(attacked.Pid); err == nil {
			r.peakMiB = max(r.peakMiB, now)
		}
	}
	cancel()
	attacking.Wait()
	return r
}

// measureRequests times one uncached and one cached request. For the uncached request, the node
// deletes a key's token and gets a new one from the key's leader. The leader queries its peers and
// then the provider. That is more work than a normal request for a missing token.
func (r *floodResult) measureRequests(ctx context.Context, requester *proctest.Sidecar, key string) {
	began := time.Now()
	_, err := requester.Do(ctx, http.MethodPost, "/dicomweb-oauth/servers/"+key+"/invalidate", "", nil)
	if err != nil {
		r.failed = append(r.failed, err)
	} else {
		r.cold = append(r.cold, time.Since(began))
	}
	began = time.Now()
	if queryStudies(ctx, requester, loadKey) == nil {
		r.warm = append(r.warm, time.Since(began))
	}
}

// reportFloodResults logs the table and asserts the limits.
func reportFloodResults(t *testing.T, results []floodResult) {
	t.Helper()
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	row := func(cells ...string) { _, _ = io.WriteString(w, strings.Join(cells, "\t")+"\n") }
	row("attack", "done", "RSS at rest", "peak", "cold gets", "p50", "p99", "failed", "warm p99")
	for _, r := range results {
		p99 := percentile(r.cold, 99)
		row(r.attack, strconv.Itoa(r.done), formatMiB(r.idleMiB), formatMiB(r.peakMiB), strconv.Itoa(len(r.cold)),
			percentile(r.cold, 50).Round(100*time.Microsecond).String(), p99.Round(100*time.Microsecond).String(), strconv.Itoa(len(r.failed)),
			percentile(r.warm, 99).Round(100*time.Microsecond).String())
		if r.peakMiB-r.idleMiB > maxGrowth {
			t.Errorf("%s: memory grew by %.0f MiB", r.attack, r.peakMiB-r.idleMiB)
		}
		if len(r.cold) == 0 || len(r.failed) > 0 {
			t.Errorf("%s: %d cold gets, %d failed: %v", r.attack, len(r.cold), len(r.failed), errors.Join(r.failed...))
		}
	}
	_ = w.Flush() // writing to memory cannot fail
	t.Log("\n" + text.String())
}

func formatMiB(v float64) string { return strconv.FormatFloat(v, 'f', 1, 64) + " MiB" }
