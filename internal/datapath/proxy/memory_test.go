package proxy

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/util/gctune"
)

// childArchiveEnv names the variable that turns this test binary into a process that runs only a
// proxy, so that the proxy's memory can be measured in isolation.
const childArchiveEnv = "PROXY_TEST_CHILD_REMOTE"

func TestMain(m *testing.M) {
	testenv.ClearEnvironment()
	if remote := os.Getenv(childArchiveEnv); remote != "" {
		if err := runChildProxy(remote); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// runChildProxy serves a proxy for the archive at remote until stdin is closed. A second server
// reports how much memory the Go runtime has obtained from the system.
func runChildProxy(remote string) error {
	gctune.Limit()
	base, err := url.Parse(remote)
	if err != nil {
		return err
	}
	p, err := New(Config{Authorize: httpauth.Credential(testUser, testPassword), ReplayBytes: 8 << 20, ReplayTotalBytes: 64 << 20})
	if err != nil {
		return err
	}
	transport, err := NewTransport(TransportConfig{SkipVerify: true})
	if err != nil {
		return err
	}
	source, _, err := newSource(&fakeProvider{}, base.String())
	if err != nil {
		return err
	}
	if err := p.SetUpstreams([]Upstream{{Name: "pacs", URL: base, Source: source, Transport: transport}}); err != nil {
		return err
	}
	front := httptest.NewServer(p)
	figures := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		fmt.Fprint(w, m.Sys) // Sys never shrinks, so this is the peak.
	}))
	fmt.Println(front.URL, figures.URL)
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

type childProxy struct{ proxyURL, statsURL string }

func startChild(t *testing.T, remote string) childProxy {
	t.Helper()
	testenv.RequireFullRun(t, testenv.RealProcesses)
	cmd := exec.CommandContext(context.WithoutCancel(t.Context()), os.Args[0])
	cmd.Env = append(os.Environ(), childArchiveEnv+"="+remote)
	cmd.Stderr = os.Stderr
	stdin, err := cmd.StdinPipe()
	must(t, err)
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() {
		stdin.Close()
		must(t, cmd.Wait())
	})
	line, err := bufio.NewReader(stdout).ReadString('\n')
	must(t, err)
	front, figures, _ := strings.Cut(strings.TrimSpace(line), " ")
	return childProxy{proxyURL: front, statsURL: figures}
}

func (c childProxy) systemMemory(t *testing.T) (taken uint64) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, c.statsURL, nil)
	must(t, err)
	resp, err := http.DefaultClient.Do(req)
	must(t, err)
	defer resp.Body.Close()
	_, err = fmt.Fscan(resp.Body, &taken)
	must(t, err)
	return taken
}

// upload sends n bytes without a declared length, as Orthanc's STOW does.
func (c childProxy) upload(t *testing.T, n int64) error {
	body := io.LimitReader(zeroReader{}, n)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, c.proxyURL+"/pacs/studies", io.NopCloser(body))
	if err != nil {
		return err
	}
	req.SetBasicAuth(testUser, testPassword)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && string(text) != fmt.Sprint(n) {
		err = fmt.Errorf("%s: %s", resp.Status, text)
	}
	return err
}

type zeroReader struct{}

func (zeroReader) Read(p []byte) (int, error) { return len(p), nil }

func newDiscardingArchive(t *testing.T) *httptest.Server {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, n)
	}))
	t.Cleanup(func() {
		http.DefaultClient.CloseIdleConnections()
		s.Close()
	})
	return s
}

func (c childProxy) uploadInParallel(t *testing.T, parallel int, n int64) {
	t.Helper()
	var wg sync.WaitGroup
	for range parallel {
		wg.Go(func() {
			if err := c.upload(t, n); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
}

const maxSys = 32 << 20

func TestMemory_StaysFlatForLargeUploads(t *testing.T) {
	testenv.SkipIfShort(t)
	remote := newDiscardingArchive(t)
	for _, c := range []struct {
		parallel int
		each     int64
	}{{1, 128 << 20}, {4, 32 << 20}} {
		p := startChild(t, remote.URL)
		before, start := p.systemMemory(t), time.Now()
		p.uploadInParallel(t, c.parallel, c.each)
		after := p.systemMemory(t)
		t.Logf("%d x %d MiB in %v: Sys %.1f -> %.1f MiB", c.parallel, c.each>>20, time.Since(start).Round(time.Millisecond), toMiB(before), toMiB(after))
		if after > maxSys {
			t.Errorf("%d x %d MiB took Sys to %.1f MiB, more than %d", c.parallel, c.each>>20, toMiB(after), maxSys>>20)
		}
	}
}

func toMiB(n uint64) float64 { return float64(n) / (1 << 20) }
