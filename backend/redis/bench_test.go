package redis_test

import (
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"strconv"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/testkit/redistest"
)

// BenchmarkMiss compares the median time of Get and Fill, for an entry that is read from Redis,
// with that of a bare GET of the same value in the same run.
func BenchmarkMiss(b *testing.B) {
	a, port := redistest.NewAuthority(b), redistest.FreePort(b)
	s := redistest.Start(b, "tls-port "+port, "tls-cert-file "+a.Cert, "tls-key-file "+a.Key, "tls-ca-cert-file "+a.CA, "tls-auth-clients no")
	secure := net.JoinHostPort("127.0.0.1", port)
	overTLS := redis.Config{Prefix: prefix, Options: redis.Options{
		Addrs: []string{secure}, TLS: &redis.TLS{CAFile: a.CA, ServerName: "redis.test"},
	}}
	b.Run("tcp", func(b *testing.B) { compareReadTimes(b, configFor(s), &goredis.Options{Addr: s.Addr}) })
	b.Run("tls", func(b *testing.B) {
		compareReadTimes(b, overTLS, &goredis.Options{Addr: secure, TLSConfig: &tls.Config{InsecureSkipVerify: true}})
	})
}

// compareReadTimes alternates between the methods, so that other load on the machine affects all of them
// equally.
func compareReadTimes(b *testing.B, cfg redis.Config, bare *goredis.Options) {
	m := newMember(b, cfg)
	if err := m.Set(b.Context(), key, make([]byte, 2<<10), lifetime); err != nil {
		b.Fatal(err)
	}
	c := goredis.NewClient(bare)
	defer func() { _ = c.Close() }()
	methods := []func() error{
		func() error { return c.Get(b.Context(), valueKey()).Err() },
		func() error { _, err := m.Get(b.Context(), key); return err },
		func() error { _, err := m.Fill(b.Context(), key, backend.Want{}, nil); return err },
	}
	took := make([][]time.Duration, len(methods))
	for b.Loop() {
		for i, method := range methods {
			began := time.Now()
			if err := method(); err != nil {
				b.Fatal(err)
			}
			took[i] = append(took[i], time.Since(began))
		}
	}
	get := quantile(took[0], 0.5)
	b.ReportMetric(float64(get.Nanoseconds())/1000, "p50-us-bare-GET")
	b.ReportMetric(quantile(took[1], 0.5).Seconds()/get.Seconds(), "x-Get")
	b.ReportMetric(quantile(took[2], 0.5).Seconds()/get.Seconds(), "x-Fill")
}

func quantile(all []time.Duration, q float64) time.Duration {
	slices.Sort(all)
	return all[int(q*float64(len(all)-1))]
}

const (
	// idpLatency is the provider latency for which the published figure is measured.
	idpLatency = 100 * time.Millisecond
	// allowedOverhead is how much longer than idpLatency the callers of a cold fleet may take.
	allowedOverhead = 30 * time.Millisecond
)

// BenchmarkColdFleet makes 200 callers in each of ten processes request an uncached key at once. It
// reports how much longer than the provider's latency the last caller waited. As a baseline, each
// round also lets the same callers wait that long for a local timer, which measures the machine's
// overhead without Redis and provider.
//
// In "started", every round uses new processes. In "up", the processes have served many callers
// before, and only the key is cold. In "unlocked", they use Redis as a plain cache instead of this
// package.
func BenchmarkColdFleet(b *testing.B) {
	b.Run("started", func(b *testing.B) {
		c := newColdFleetBench(b)
		for b.Loop() {
			calling, waiting := c.startFleet(b), c.startFleet(b)
			c.runRound(b, calling, waiting)
			c.killFleets(calling, waiting)
		}
		c.report(b)
	})
	b.Run("up", func(b *testing.B) { newColdFleetBench(b).measureWarmProcesses(b) })
	b.Run("unlocked", func(b *testing.B) {
		c := newColdFleetBench(b)
		c.unlocked = true
		c.measureWarmProcesses(b)
	})
}

// measureWarmProcesses measures processes that have already served several rounds.
func (c *coldFleetBench) measureWarmProcesses(b *testing.B) {
	fleet := c.startFleet(b)
	const crowds = 10
	for range crowds {
		c.runRound(b, fleet, fleet)
	}
	*c = coldFleetBench{server: c.server, idp: c.idp, rounds: c.rounds, unlocked: c.unlocked}
	for b.Loop() {
		c.runRound(b, fleet, fleet)
	}
	c.report(b)
}

// coldFleetBench holds the servers and the measurements of BenchmarkColdFleet.
type coldFleetBench struct {
	server                  *redistest.Server
	idp                     *httpProvider
	unlocked                bool // see childCommand.Unlocked
	listening               int
	rounds                  int
	calls                   int32 // token requests
	overhead, timerOverhead []time.Duration
	cpu, idle               time.Duration // CPU time of all processes and rounds, for Fill and for the timer baseline
	faults                  int64
}

func newColdFleetBench(b *testing.B) *coldFleetBench {
	return &coldFleetBench{server: redistest.Start(b), idp: startProvider(b, idpLatency)}
}

// startFleet starts ten processes and calls Prepare in each, as a node does at start-up.
func (c *coldFleetBench) startFleet(b *testing.B) []*memberProcess {
	fleet := startProcesses(b, 10, c.server, c.idp)
	runOnAll(b, fleet, childCommand{Key: key, Prepare: true})
	c.listening += len(fleet)
	eventually(b, func() error {
		n, err := strconv.Atoi(c.server.Do("PUBLISH", prefix+"filled", "anybody?"))
		return errors.Join(err, errorUnless(n >= c.listening, "not all listen"))
	})
	for _, p := range fleet {
		runOnAll(b, []*memberProcess{p}, childCommand{Key: keyOf(0), Callers: 1}) // opens their connections
	}
	return fleet
}

func (c *coldFleetBench) killFleets(fleets ...[]*memberProcess) {
	for _, p := range slices.Concat(fleets...) {
		p.kill()
		c.listening--
	}
}

func (c *coldFleetBench) runRound(b *testing.B, calling, waiting []*memberProcess) {
	c.rounds++
	before := c.idp.calls.Load()
	r := runOnAll(b, calling, childCommand{Key: keyOf(c.rounds), Callers: 200, Unlocked: c.unlocked})
	if r.Failed != 0 {
		b.Fatalf("%d callers failed: %s", r.Failed, r.Error)
	}
	c.calls += c.idp.calls.Load() - before
	alone := runOnAll(b, waiting, childCommand{Callers: 200, Wait: idpLatency})
	c.cpu, c.faults, c.idle = c.cpu+r.CPU, c.faults+r.Faults, c.idle+alone.CPU
	c.overhead = append(c.overhead, r.Slowest-idpLatency)
	c.timerOverhead = append(c.timerOverhead, alone.Slowest-idpLatency)
}

func (c *coldFleetBench) report(b *testing.B) {
	within := 0
	for _, d := range c.overhead {
		if d <= allowedOverhead {
			within++
		}
	}
	ms := func(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
	b.ReportMetric(float64(c.calls)/float64(len(c.overhead)), "idp-calls/op")
	b.ReportMetric(ms(quantile(c.overhead, 0.5)), "p50-ms-over-idp")
	b.ReportMetric(ms(quantile(c.overhead, 0.9)), "p90-ms-over-idp")
	b.ReportMetric(ms(quantile(c.overhead, 1)), "worst-ms-over-idp")
	b.ReportMetric(ms(quantile(c.timerOverhead, 0.5)), "p50-ms-over-timer")
	per := 10 * float64(len(c.overhead))
	b.ReportMetric(ms(c.cpu)/per, "cpu-ms/process")
	b.ReportMetric(ms(c.idle)/per, "cpu-ms/process-timer")
	b.ReportMetric(float64(c.faults)/per, "faults/process")
	b.ReportMetric(100*float64(within)/float64(len(c.overhead)), "%-within-30-ms")
}

// BenchmarkTakeOver kills the lock holder while it is acquiring, and reports how long the callers
// of the other processes wait.
func BenchmarkTakeOver(b *testing.B) {
	s, p := redistest.Start(b), startProvider(b, time.Minute)
	var took []time.Duration
	for b.Loop() {
		p.delay.Store(int64(time.Minute))
		fleet := startProcesses(b, 3, s, p)
		took = append(took, measureTakeOver(b, s, p, fleet, keyOf(len(took))))
		for _, p := range fleet {
			p.kill()
		}
	}
	b.ReportMetric(quantile(took, 0.5).Seconds(), "p50-s")
	b.ReportMetric(quantile(took, 1).Seconds(), "worst-s")
}
