//go:build chaos

package bench

import (
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/idptest"
)

// large is how much a turn moves.
func large() int64 {
	if *slice {
		return 64 << 20
	}
	return 1 << 30
}

const (
	throughput = "MB/s"
	busy       = "processor time, s"
)

// studies is an archive that gives as much as it is asked for, and takes all.
func studies(w http.ResponseWriter, r *http.Request) {
	buffer := make([]byte, 128<<10)
	if r.Method == http.MethodPost {
		n, err := discard(r.Body, buffer)
		if err != nil || n != r.ContentLength {
			http.Error(w, fmt.Sprint(n, " bytes came: ", err), http.StatusBadRequest)
		}
		return
	}
	size, _ := strconv.ParseInt(r.URL.Query().Get("size"), 10, 64)
	w.Header().Set("Content-Length", strconv.FormatInt(size, 10))
	for range size / int64(len(buffer)) {
		if _, err := w.Write(buffer); err != nil {
			return
		}
	}
}

// discard reads to the end by this buffer: io.Discard has a small one of its own.
func discard(from io.Reader, buffer []byte) (int64, error) {
	return io.CopyBuffer(struct{ io.Writer }{io.Discard}, struct{ io.Reader }{from}, buffer)
}

// archives starts one for each scheme.
func (s *stage) archives(t *testing.T) map[string]string {
	t.Helper()
	secure, err := s.ca.Server()
	must(t, err)
	to := map[string]string{}
	for scheme, opts := range map[string]idptest.ServerOptions{"http": {}, "https": {TLS: secure}} {
		archive, err := idptest.Listen(http.HandlerFunc(studies), opts)
		must(t, err)
		t.Cleanup(archive.Close)
		to[scheme] = archive.URL
	}
	return to
}

// largeTransfers sends studies each way.
func largeTransfers(t *testing.T) *section {
	s := newStage(t)
	to := s.archives(t)
	servers := map[string]any{}
	for scheme, url := range to {
		servers[scheme] = s.server(url)
	}
	rivals := s.ours(t, servers)
	p, front := s.reverseNginx(t, "nginx", to, "")
	rivals = append(rivals, rival{name: "nginx", process: p, front: front})
	p, front = s.reverseNginx(t, "nginx-large", to, largeBuffers)
	rivals = append(rivals, rival{name: "nginx, buffers of 128 KiB", process: p, front: front})
	out := &section{
		title: "Transfer large studies", columns: []string{throughput, ratio, busy, memory}, details: []string{busy, memory}, why: largeWhy,
		about: fmt.Sprintf("%d MiB each; client and archive run on the same machine. nginx streams uploads, too (`proxy_request_buffering off`).", large()>>20),
	}
	for _, way := range []struct {
		method, scheme string
		parallel       int
		asked          float64
	}{{http.MethodGet, "https", 1, 1}, {http.MethodGet, "http", 1, 1.3}, {http.MethodPost, "https", 1, 1}, {http.MethodPost, "http", 1, 1.8}, {http.MethodPost, "http", 4, 0}} {
		c := &contest{name: way.method + ", " + way.scheme, goals: []goal{{entrant: product, column: memory, most: 32}}}
		if way.parallel > 1 {
			c.name += fmt.Sprintf(", %d at once", way.parallel)
		} else {
			c.goals = append(c.goals, goal{entrant: "nginx", column: ratio, least: way.asked})
		}
		if way.method == http.MethodGet {
			c.goals = append(c.goals, goal{entrant: "nginx, buffers of 128 KiB", column: ratio, least: 0.9})
		}
		for _, r := range rivals {
			c.entrants = append(c.entrants, entrant{r.name, func(t *testing.T) figures {
				return r.transfers(t, way.method, r.front+"/"+way.scheme, way.parallel)
			}})
		}
		c.hold(t, rounds())
		c.compare(throughput)
		out.contests = append(out.contests, c)
	}
	return out
}

// transfers moves as much as a turn does, in so many parts at once.
func (r rival) transfers(t *testing.T, method, url string, parallel int) figures {
	t.Helper()
	before, _ := used(t, r.process)
	began := time.Now()
	var all sync.WaitGroup
	for range parallel {
		all.Go(func() {
			if err := transfer(t, method, url, large()/int64(parallel)); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	took := time.Since(began)
	after, resident := used(t, r.process)
	f := figures{throughput: float64(large()) / 1e6 / took.Seconds(), busy: (after - before).Seconds(), memory: float64(resident) / mib}
	if r.metrics != nil {
		_, system := r.goStats(t)
		f[memory] = system / mib
	}
	return f
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { return len(p), nil }

// transfer gets or sends one body.
func transfer(t *testing.T, method, url string, size int64) error {
	var body io.Reader
	if method == http.MethodPost {
		body = io.LimitReader(zeros{}, size)
	}
	req, err := http.NewRequestWithContext(t.Context(), method, fmt.Sprint(url, "/studies?size=", size), body)
	if err != nil {
		return err
	}
	if body != nil {
		req.ContentLength = size
	}
	req.SetBasicAuth(user, password)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	n, err := discard(resp.Body, make([]byte, 128<<10))
	if err == nil && (resp.StatusCode != http.StatusOK || method == http.MethodGet && n != size) {
		err = fmt.Errorf("%s %s: %s, %d bytes", method, url, resp.Status, n)
	}
	return err
}
