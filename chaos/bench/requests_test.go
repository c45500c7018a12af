//go:build chaos

package bench

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/testkit/proctest"
)

// rival is a proxy between callers and the archive.
type rival struct {
	name    string
	process *proctest.Process
	front   string                                // URL
	metrics func(context.Context) ([]byte, error) // nil where it is not Go's
}

// hashed is slow on purpose, so that it is done once.
var hashed = sync.OnceValues(func() (string, error) { return httpauth.HashPassword(password) })

func usersLine(t *testing.T) string {
	t.Helper()
	hash, err := hashed()
	must(t, err)
	return user + ":" + hash + "\n"
}

// ours starts orthanc-oauth with these servers, and an earlier one if that is wanted.
func (s *stage) ours(t *testing.T, servers map[string]any) (all []rival) {
	t.Helper()
	for name, binary := range map[string]string{product: os.Getenv(binaryVar), product + ", before": *before} {
		if binary == "" {
			continue
		}
		n := s.sidecar(t, name, binary, servers)
		all = append(all, rival{name: name, process: n.Process, front: n.Data.Base, metrics: func(ctx context.Context) ([]byte, error) {
			return n.Do(ctx, http.MethodGet, "/dicomweb-oauth/metrics", "", nil)
		}})
	}
	slices.SortFunc(all, func(a, b rival) int { return strings.Compare(a.name, b.name) })
	return all
}

// goStats reads two figures of a Go process: objects allocated so far, and what its
// runtime has taken from the system, which is its peak.
func (r rival) goStats(t *testing.T) (objects, system float64) {
	t.Helper()
	raw, err := r.metrics(t.Context())
	must(t, err)
	parser := expfmt.NewTextParser(model.UTF8Validation)
	all, err := parser.TextToMetricFamilies(bytes.NewReader(raw))
	must(t, err)
	return all["go_memstats_mallocs_total"].GetMetric()[0].GetCounter().GetValue(), all["go_memstats_sys_bytes"].GetMetric()[0].GetGauge().GetValue()
}

// The columns of proxies.
const (
	perSecond = "requests/s"
	processor = "processor time each, µs"
	allocated = "allocations each"
	memory    = "memory, MiB"
)

const mib = 1 << 20

// smallRequests sends small queries to an https archive through proxies.
func smallRequests(t *testing.T) *section {
	s := newStage(t)
	archive := s.archive(t)
	rivals := s.ours(t, map[string]any{"pacs": s.server(archive)})
	p, front := s.reverseNginx(t, "nginx", map[string]string{"pacs": archive}, "")
	rivals = append(rivals, rival{name: "nginx", process: p, front: front})
	p, front = s.reverseHAProxy(t, archive)
	rivals = append(rivals, rival{name: "HAProxy", process: p, front: front})
	others, note := s.reverseOAuth2Proxy(t, archive)
	rivals = append(rivals, others...)
	at := port(t)
	bare := proctest.Client{Base: "http://127.0.0.1:" + at, HTTP: http.DefaultClient}
	rivals = append(rivals, rival{
		name: "`httputil.ReverseProxy`", process: s.child(t, "bare", at, archive, s.caFile), front: bare.Base,
		metrics: func(ctx context.Context) ([]byte, error) { return bare.Do(ctx, http.MethodGet, "/metrics", "", nil) },
	})

	out := &section{
		title: "Send small queries through a proxy", columns: []string{perSecond, ratio, processor, allocated, memory}, details: []string{allocated, memory},
		about: "QIDO answers of 100 bytes from an https archive. orthanc-oauth adds the token and checks the caller's password; the others add a fixed header. " + note,
		why:   smallWhy,
	}
	for _, way := range []struct {
		callers int
		asked   float64
	}{{8, 0.65}, {64, 0.5}} {
		if *slice && way.callers != 8 {
			continue // only the goals of 8 are hard
		}
		c := &contest{name: fmt.Sprint(way.callers, " callers"), goals: []goal{
			{entrant: "nginx", column: ratio, least: way.asked},
			{entrant: "`httputil.ReverseProxy`", column: ratio, least: 0.9},
			{entrant: product, column: allocated, most: mostAllocated, hard: way.callers == 8}, // of 64, making the connections shows
			{entrant: product, column: memory, most: 32},
		}}
		for _, r := range rivals {
			c.entrants = append(c.entrants, entrant{r.name, func(t *testing.T) figures { return r.ask(t, way.callers) }})
		}
		c.hold(t, rounds())
		c.compare(perSecond)
		out.contests = append(out.contests, c)
	}
	return out
}

// ask has so many callers send queries for a second.
func (r rival) ask(t *testing.T, callers int) figures {
	t.Helper()
	var objects float64
	if r.metrics != nil {
		objects, _ = r.goStats(t)
	}
	before, _ := used(t, r.process)
	answers, rate := wrk(t, r.front+"/pacs/studies?limit=1", callers)
	after, resident := used(t, r.process)
	f := figures{perSecond: rate, processor: float64((after - before).Microseconds()) / answers, memory: float64(resident) / mib}
	if r.metrics != nil {
		now, system := r.goStats(t)
		f[allocated], f[memory] = (now-objects)/answers, system/mib
	}
	return f
}

var (
	wrkRate     = regexp.MustCompile(`Requests/sec:\s+([\d.]+)`)
	wrkAnswers  = regexp.MustCompile(`(\d+) requests in`)
	wrkFailures = regexp.MustCompile(`Non-2xx|Socket errors`)
)

// wrk sends the same request over so many connections for a second.
func wrk(t *testing.T, url string, callers int) (answers, rate float64) {
	t.Helper()
	login := base64.StdEncoding.EncodeToString([]byte(user + ":" + password))
	out, err := exec.CommandContext(t.Context(), "wrk", "-t1", "-c", strconv.Itoa(callers), "-d1s", "-H", "Authorization: Basic "+login, url).CombinedOutput()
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
