//go:build chaos

package scale

import (
	"context"
	"flag"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/chaos/report"
	"orthanc-oauth/tokens"
)

var (
	nodesFlag = flag.String("scale.nodes", "10,50", "how many nodes the fleets have")
	keysFlag  = flag.String("scale.keys", "1,100", "how many tokens each of ten nodes needs")
	docsFlag  = flag.String("scale.docs", "", "the folder whose figures.md gets the tables")
)

// TestScale measures fleets of increasing size, and then a fleet of ten nodes with increasing
// numbers of tokens.
func TestScale(t *testing.T) {
	bySize := &resultTable{unit: "Instances in a gossip fleet, with one token"}
	for _, n := range parseNumbers(t, *nodesFlag) {
		t.Run(fmt.Sprint("nodes/", n), func(t *testing.T) { bySize.add(n, measureGossipFleet(t, n, 1)) })
	}
	byKeys := &resultTable{unit: "Tokens in a gossip fleet of ten instances"}
	for _, n := range parseNumbers(t, *keysFlag) {
		t.Run(fmt.Sprint("tokens/", n), func(t *testing.T) { byKeys.add(n, slices.DeleteFunc(measureGossipFleet(t, 10, n), isMemoryFigure)) })
	}
	t.Logf("\n%s\n%s", bySize, byKeys)
	if *docsFlag != "" && !t.Failed() {
		if err := report.Section(*docsFlag, "suite scale, gossip", bySize.formatBrief()+subjectNote(t)); err != nil {
			t.Fatal(err)
		}
	}
}

// One clear sends each of its keys to every member. That must not make a healthy member look hung.
func TestScale_ClearSuspectsNobody(t *testing.T) {
	const keys, maxNodes = 50, 100
	synctest.Test(t, func(t *testing.T) {
		f := newTestFleet(t, min(maxNodes, slices.Max(parseNumbers(t, *nodesFlag))), keys)
		defer func() {
			// Every node would otherwise hand each key over to every other, all in this process.
			for _, n := range f.nodes {
				_ = n.manager.Replace(nil)
			}
			f.close()
		}()
		f.waitUntilAll("see all", 5*time.Minute, func(n *fleetNode) bool { return len(n.member.Cluster.Members()) == len(f.nodes) })
		time.Sleep(10 * time.Second)
		for _, s := range f.nodes[0].sources { // One at a time needs the fewest connections.
			if _, err := s.Token(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(5 * time.Second)
		if holders := f.countTokenHolders(); holders != len(f.nodes) {
			t.Errorf("only %d nodes have tokens", holders)
		}
		ctx, deleteReport := backend.WithDeleteReport(t.Context())
		began, sent := time.Now(), f.sent.totalBytes()
		if err := f.nodes[0].manager.Clear(ctx); err != nil || len(deleteReport.Unconfirmed()) > 0 {
			t.Errorf("error %v, unconfirmed: %v", err, deleteReport.Unconfirmed())
		}
		t.Logf("a clear of %d keys among %d members: %v, %d bytes", keys, len(f.nodes), time.Since(began), f.sent.totalBytes()-sent)
		holders := f.countTokenHolders()
		time.Sleep(5 * time.Second)
		if warnings := f.warnings.String(); holders > 0 || warnings != "" {
			t.Errorf("%d nodes have kept tokens; warnings:\n%s", holders, warnings)
		}
	})
}

// countTokenHolders returns how many nodes have a valid token.
func (f *testFleet) countTokenHolders() (count int) {
	for _, n := range f.nodes {
		if slices.ContainsFunc(n.sources, func(s *tokens.Source) bool { return s.Held().Valid() }) {
			count++
		}
	}
	return count
}

// subjectNote returns the line that follows the tables, with the version and the machine.
func subjectNote(t *testing.T) string {
	t.Helper()
	subject, err := report.Subject(*docsFlag)
	if err != nil {
		t.Fatal(err)
	}
	return "\nMeasured with " + subject + ".\n"
}

const memoryOfNode = "memory of a node, MiB"

// isMemoryFigure reports whether f is the memory figure. That figure is meaningless for a fleet
// that runs after a larger fleet, because the new fleet reuses memory that the process has already
// obtained.
func isMemoryFigure(f measuredFigure) bool { return f.name == memoryOfNode }

func parseNumbers(t *testing.T, list string) (all []int) {
	for s := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(s)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, n)
	}
	return all
}

// measuredFigure is one named result.
type measuredFigure struct {
	name  string
	value float64
}

// fleetMeasurement is a fleet with the figures measured on it.
type fleetMeasurement struct {
	*testFleet
	figures []measuredFigure
}

func (m *fleetMeasurement) record(name string, value float64) {
	m.figures = append(m.figures, measuredFigure{name, value})
	m.t.Logf("%s: %.3g", name, value)
}

// measureGossipFleet takes a fleet through its start, token renewals, an invalidation and restarts,
// and returns the figures.
func measureGossipFleet(t *testing.T, nodes, keys int) (figures []measuredFigure) {
	synctest.Test(t, func(t *testing.T) {
		used, before := processCPUTime(t), memoryInUse() // the baseline that earlier fleets have left
		s := &fleetMeasurement{testFleet: newTestFleet(t, nodes, keys)}
		s.record("start: until all see all, s", s.waitUntilAll("see all", 5*time.Minute, func(n *fleetNode) bool { return len(n.member.Cluster.Members()) == nodes }).Seconds())
		time.Sleep(10 * time.Second)
		s.record("start: processor time of a node in its first 10 s, ms", s.secondsPerNode(processCPUTime(t)-used)*1000)
		s.measureColdStart()
		s.measureLifetime("first lifetime", 0)
		s.measureLifetime("later", 0)
		s.record(memoryOfNode, (memoryInUse()-before)/float64(nodes))
		s.measurePropagation()
		s.measureLifetime("a node in ten restarts", max(1, nodes/10))
		s.close()
		figures = s.figures
	})
	return figures
}

// measureColdStart makes all nodes request, at the same moment, tokens that no node has.
func (m *fleetMeasurement) measureColdStart() {
	took := m.timeOnAllNodes(m.useAllTokens)
	m.record("cold: last served after the provider's 100 ms, ms", float64((took - providerLatency).Milliseconds()))
	acquired := float64(m.tokenRequests.Load()) / float64(m.keys)
	if acquired != 1 {
		m.t.Errorf("cold: %.3g acquisitions a token", acquired)
	}
	m.record("cold: acquisitions a token", acquired)
}

// maxAcquisitionsPerLifetime limits the token requests per key and token lifetime, with or without
// restarts.
const maxAcquisitionsPerLifetime = 3

// measureLifetime measures one token lifetime under load, during which the given number of nodes
// restart one after the other. Its callers choose periods that contain exactly one renewal.
func (m *fleetMeasurement) measureLifetime(when string, restarts int) {
	used, requests, sent, late := processCPUTime(m.t), m.tokenRequests.Load(), m.sent.totalBytes(), m.delayedUses.Load()
	m.runWithLoad(tokenLifetime, func() {
		for i := range restarts {
			m.restartNode(i * len(m.nodes) / restarts)
			time.Sleep(tokenLifetime / time.Duration(restarts+1))
		}
	})
	acquired := float64(m.tokenRequests.Load()-requests) / float64(m.keys)
	if acquired > maxAcquisitionsPerLifetime {
		m.t.Errorf("%s: %.3g acquisitions a token, at most %d are allowed", when, acquired, maxAcquisitionsPerLifetime)
	}
	m.record(when+": acquisitions a token", acquired)
	m.record(when+": uses that waited for a token", float64(m.delayedUses.Load()-late))
	m.record(when+": sent by a node, bytes/s", float64(m.sent.totalBytes()-sent)/tokenLifetime.Seconds()/float64(len(m.nodes)))
	m.record(when+": processor time of a node, ms/s", m.secondsPerNode(processCPUTime(m.t)-used)*1000/tokenLifetime.Seconds())
}

// measurePropagation measures how a new token spreads after an operator has invalidated the old
// one.
func (m *fleetMeasurement) measurePropagation() {
	source := m.nodes[0].sources[0]
	if _, _, err := source.Invalidate(m.t.Context()); err != nil {
		m.t.Error(err)
	}
	fresh, err := source.Token(m.t.Context())
	if err != nil {
		m.t.Error(err)
	}
	sent := m.sent.totalBytes()
	took := m.waitUntilAll("hold the newer token", time.Minute, func(n *fleetNode) bool {
		e, err := n.member.Get(context.Background(), source.Key())
		return err == nil && e.ID == fresh.ID()
	})
	m.record("a newer token: all have it after, ms", took.Seconds()*1000)
	m.record("a newer token: sent by a node, bytes", float64(m.sent.totalBytes()-sent)/float64(len(m.nodes)))
}

// secondsPerNode divides d by the number of nodes.
func (m *fleetMeasurement) secondsPerNode(d time.Duration) float64 {
	return d.Seconds() / float64(len(m.nodes))
}

// processCPUTime returns the processor time that this process has used.
func processCPUTime(t *testing.T) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		t.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// memoryInUse returns the heap and stack memory of this process, in MiB.
func memoryInUse() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return float64(m.HeapInuse+m.StackInuse) / (1 << 20)
}

func TestTable_BriefHasTheLargestOfAllPhases(t *testing.T) {
	all := &resultTable{unit: "instances"}
	for _, n := range []int{10, 50} {
		all.add(n, []measuredFigure{{"cold: acquisitions a token", 1}, {"later: acquisitions a token", float64(n) / 10}, {"later: not on the page", 7}})
	}
	const want = "| instances | 10 | 50 |\n|---|---|---|\n| Token requests per renewal | 1 | "
	if got := all.formatBrief(); got != want+"5 |\n" {
		t.Errorf("got\n%s", got)
	}
}
