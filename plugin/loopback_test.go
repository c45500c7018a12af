package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"orthanc-oauth/chaos/flood"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/testkit/waitfor"
)

// pluginProcessEnv names an environment variable that holds a configuration. If it is set, the test
// binary runs the plugin with that configuration and a fake Orthanc instead of running tests.
const pluginProcessEnv = "ORTHANC_OAUTH_TEST_AS_ORTHANC"

func TestMain(m *testing.M) {
	testenv.ClearEnvironment()
	if conf := os.Getenv(pluginProcessEnv); conf != "" {
		if err := servePlugin(conf); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// servePlugin prints the server that the plugin has registered, and serves until standard input is
// closed.
func servePlugin(conf string) error {
	o := newFakeOrthanc()
	o.conf = conf
	p, err := loadPlugin(o, newNode)
	if err != nil {
		return err
	}
	defer p.Close()
	p.Started()
	if err := json.NewEncoder(os.Stdout).Encode(p.registrar.desired["pacs"]); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, os.Stdin)
	p.Stopped()
	return err
}

// startPluginProcess runs servePlugin in a child process.
func startPluginProcess(t *testing.T) (pid int, server dicomWebServer) {
	t.Helper()
	remote := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/token" {
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, `{"access_token":"canary-token","token_type":"Bearer","expires_in":3600}`)
			return
		}
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, n)
	}))
	t.Cleanup(remote.Close)
	testenv.RequireFullRun(t, testenv.RealProcesses)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(self) //nolint:noctx // The process exits when its standard input is closed.
	cmd.Env = append(os.Environ(), pluginProcessEnv+"="+nodeConfig(remote.URL, ""))
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = in.Close()
		if err := cmd.Wait(); err != nil {
			t.Errorf("the process ended with %v", err)
		}
	})
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal([]byte(line), &server); err != nil {
		t.Fatal(err)
	}
	return cmd.Process.Pid, server
}

// libcurlLikeClient opens a new connection for each request, as Orthanc does.
var libcurlLikeClient = &http.Client{Timeout: waitfor.HangTimeout, Transport: &http.Transport{DisableKeepAlives: true}}

// sendSTOW uploads size bytes the way Orthanc would.
func sendSTOW(ctx context.Context, s dicomWebServer, size int) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.URL+"studies", strings.NewReader(strings.Repeat("\n", size)))
	if err != nil {
		return err
	}
	req.SetBasicAuth(s.Username, s.Password)
	resp, err := libcurlLikeClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && string(body) != fmt.Sprint(size) {
		err = fmt.Errorf("%s: %s", resp.Status, body)
	}
	return err
}

// A local user without the password floods the loopback port; see docs/security.md. With the build
// tag chaos, the flood is ten times as large.
func TestLoopback_FloodCostsOrthancLittle(t *testing.T) {
	pid, server := startPluginProcess(t)
	if err := sendSTOW(t.Context(), server, 1000); err != nil {
		t.Fatal(err)
	}
	addr := strings.TrimSuffix(strings.TrimPrefix(server.URL, "http://"), "/pacs/")
	r, err := flood.Attack{
		PID: pid, Addr: addr, Waves: flood.Waves("/pacs/studies"), Hold: flood.Time,
		Probe: func(ctx context.Context) error { return sendSTOW(ctx, server, 1000) },
	}.Run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Log(r)
	if err := r.Check(); err != nil {
		t.Error(err)
	}
}

// The loopback port must serve all of Orthanc's threads at once: 50 HTTP threads and as many jobs,
// each with a new connection per request.
func TestLoopback_AllOfOrthancsThreadsAtOnce(t *testing.T) {
	_, server := startPluginProcess(t)
	for _, threads := range []int{50, 100, 200} {
		var all sync.WaitGroup
		failed := make(chan error, threads)
		begin := make(chan struct{})
		for range threads {
			all.Go(func() {
				<-begin
				for range 10 {
					if err := sendSTOW(t.Context(), server, 20_000); err != nil {
						failed <- err
						return
					}
				}
			})
		}
		close(begin)
		all.Wait()
		if n := len(failed); n > 0 {
			t.Errorf("%d of %d threads failed: %v", n, threads, <-failed)
		}
	}
}
