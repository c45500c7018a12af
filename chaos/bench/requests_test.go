//go:build chaos

package bench

import (
	"bytes"
	"context"
	"encoding/base64"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/testkit/proctest"
)

// proxyUnderTest is a proxy between the callers and the archive.
type proxyUnderTest struct {
	name    string
	process *proctest.Process
	baseURL string                                // the URL that callers use
	metrics func(context.Context) ([]byte, error) // nil unless the proxy is a Go program
}

// passwordHash computes the hash only once, because hashing is deliberately slow.
var passwordHash = sync.OnceValues(func() (string, error) { return httpauth.HashPassword(password) })

func usersLine(t *testing.T) string {
	t.Helper()
	hash, err := passwordHash()
	must(t, err)
	return user + ":" + hash + "\n"
}

// startProduct starts orthanc-oauth with the given servers, and also the earlier build that
// -bench.before names.
func (e *benchEnv) startProduct(t *testing.T, servers map[string]any) (all []proxyUnderTest) {
	t.Helper()
	for name, binary := range map[string]string{product: os.Getenv(binaryVar), product + ", before": *beforeFlag} {
		if binary == "" {
			continue
		}
		n := e.startSidecar(t, name, binary, servers)
		all = append(all, proxyUnderTest{name: name, process: n.Process, baseURL: n.Data.Base, metrics: func(ctx context.Context) ([]byte, error) {
			return n.Do(ctx, http.MethodGet, "/dicomweb-oauth/metrics", "", nil)
		}})
	}
	slices.SortFunc(all, func(a, b proxyUnderTest) int { return strings.Compare(a.name, b.name) })
	return all
}

// allocationsAndPeakMemory returns how many objects a Go process has allocated so far, and how many bytes its
// runtime has obtained from the system. The latter never decreases, so it shows the peak memory
// use.
func (p proxyUnderTest) allocationsAndPeakMemory(t *testing.T) (objects, system float64) {
	t.Helper()
	raw, err := p.metrics(t.Context())
	must(t, err)
	parser := expfmt.NewTextParser(model.UTF8Validation)
	all, err := parser.TextToMetricFamilies(bytes.NewReader(raw))
	must(t, err)
	return all["go_memstats_mallocs_total"].GetMetric()[0].GetCounter().GetValue(), all["go_memstats_sys_bytes"].GetMetric()[0].GetGauge().GetValue()
}

// These are the columns of the proxy tables.
const (
	colRequestRate   = "Requests per second"
	colCPUPerRequest = "CPU time per request (µs)"
	colAllocations   = "Allocations per request"
	colMemory        = "Memory (MiB)"
)

const mib = 1 << 20

// maxAllocsPerRequest is how many objects a small request may allocate.
const maxAllocsPerRequest = 110

// benchSmallRequests sends small queries through each proxy to an https archive.
func benchSmallRequests(t *testing.T) *reportSection {
	env := newBenchEnv(t)
	archive := env.startArchive(t)
	proxies := env.startProduct(t, map[string]any{"pacs": env.serverConfig(archive)})
	p, front := env.startNginxProxy(t, "nginx", map[string]string{"pacs": archive}, largeBuffers)
	proxies = append(proxies, proxyUnderTest{name: largeBuffersNginx, process: p, baseURL: front})
	p, front = env.startHAProxy(t, archive)
	proxies = append(proxies, proxyUnderTest{name: "HAProxy", process: p, baseURL: front})
	others, note := env.startOAuth2Proxy(t, archive)
	proxies = append(proxies, others...)
	proxies = append(proxies, env.startBareProxy(t, map[string]string{"pacs": archive}))

	out := &reportSection{
		title: "Send small queries through a proxy", columns: []string{colRequestRate, colRatio, colCPUPerRequest, colAllocations, colMemory}, details: []string{colAllocations, colMemory},
		about: "wrk sends QIDO-RS queries through each proxy to an https archive, whose responses have 100 bytes. orthanc-oauth checks the client's password and adds the token; the other proxies add a fixed header. " +
			note + " " + bareProxy + " is the proxy of Go's standard library with pooled buffers and no checks, so it shows the limit of Go's HTTP server and client.",
		programs: []string{nginxVersion(t), programVersion(t, "HAProxy", haproxyPath, "-v")},
	}
	for _, callers := range []int{8, 64} {
		if *sliceFlag && callers != 8 {
			continue // only the variant with 8 callers has a hard goal
		}
		c := &benchComparison{name: pluralize(callers, "connection"), goals: []benchGoal{
			{candidate: largeBuffersNginx, column: colRatio, atLeast: 0.65},
			{candidate: product, column: colAllocations, atMost: maxAllocsPerRequest, hard: callers == 8}, // with 64 callers, opening the connections adds allocations
			{candidate: product, column: colMemory, atMost: 32},
		}}
		for _, r := range proxies {
			c.candidates = append(c.candidates, benchCandidate{r.name, func(t *testing.T) measurements { return r.measureQueries(t, callers) }})
		}
		c.runRounds(t, roundCount())
		c.computeRatios(colRequestRate)
		out.comparisons = append(out.comparisons, c)
	}
	return out
}

// minQueries is how many queries the product must answer in one run of wrk. The TLS handshakes of a
// run and the reading of the metrics allocate about 10,000 objects. On a busy machine, one second
// has too few queries to make that negligible.
const minQueries = 5_000

// maxRunTime limits a run of wrk, in case a proxy hangs.
const maxRunTime = 81 * time.Second

// measureQueries lets the given number of callers send queries for a second. If too few were
// answered, it measures again for a longer time.
func (p proxyUnderTest) measureQueries(t *testing.T, callers int) measurements {
	t.Helper()
	for duration := time.Second; duration <= maxRunTime; duration *= 3 {
		results, answers := p.measureQueriesFor(t, callers, duration)
		if answers >= minQueries || answers > 0 && p.name != product {
			return results
		}
	}
	t.Fatalf("%s answered too few queries in %v", p.name, maxRunTime)
	return nil
}

func (p proxyUnderTest) measureQueriesFor(t *testing.T, callers int, duration time.Duration) (results measurements, answers float64) {
	t.Helper()
	var objects float64
	if p.metrics != nil {
		objects, _ = p.allocationsAndPeakMemory(t)
	}
	before, _ := processGroupCPUAndMemory(t, p.process)
	answers, rate := runWrk(t, p.baseURL+"/pacs/studies?limit=1", callers, duration)
	after, resident := processGroupCPUAndMemory(t, p.process)
	results = measurements{colRequestRate: rate, colCPUPerRequest: float64((after - before).Microseconds()) / answers, colMemory: float64(resident) / mib}
	if p.metrics != nil {
		now, system := p.allocationsAndPeakMemory(t)
		results[colAllocations], results[colMemory] = (now-objects)/answers, system/mib
	}
	return results, answers
}

var (
	wrkRate     = regexp.MustCompile(`Requests/sec:\s+([\d.]+)`)
	wrkAnswers  = regexp.MustCompile(`(\d+) requests in`)
	wrkFailures = regexp.MustCompile(`Non-2xx|Socket errors`)
)

// runWrk sends the same request for the given duration, over one connection per caller.
func runWrk(t *testing.T, url string, callers int, duration time.Duration) (answers, rate float64) {
	t.Helper()
	login := base64.StdEncoding.EncodeToString([]byte(user + ":" + password))
	seconds := strconv.Itoa(int(duration.Seconds()))
	out, err := exec.CommandContext(t.Context(), "wrk", "-t1", "-c", strconv.Itoa(callers), "-d", seconds, "--timeout", "5m", "-H", "Authorization: Basic "+login, url).CombinedOutput()
	if err != nil || wrkFailures.Match(out) || wrkRate.Find(out) == nil {
		t.Fatalf("wrk: %v\n%s", err, out)
	}
	number := func(in *regexp.Regexp) float64 {
		n, err := strconv.ParseFloat(string(in.FindSubmatch(out)[1]), 64)
		must(t, err)
		return n
	}
	return number(wrkAnswers), number(wrkRate)
}
