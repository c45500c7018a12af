package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
	"unicode"

	"orthanc-oauth/cmd/orthanc-oauth/internal/action"
	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/report"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/logtest"
)

// startMaliciousInstance starts a fake instance that puts terminal control sequences into the
// response of every route.
func startMaliciousInstance(t *testing.T) string {
	problem := map[string]any{"cause": "down" + escapes, "do": escapes}
	server := map[string]any{
		"name": "pacs", "url": escapes, "key_prefix": escapes, "source": escapes, "last_success": escapes, "has_cached_token": true, "token_valid": true, "lifetime": 60,
		"claims": map[string]any{"issuer": escapes, "audience": []string{escapes}, "scopes": []string{escapes}, "roles": []string{escapes}}, "trouble": problem,
	}
	member := map[string]any{"name": "orthanc-1", "address": escapes, "version": escapes, "key_fingerprints": []string{escapes}}
	data := map[string]any{
		"url": escapes, "error": escapes, "status": escapes, "sending": map[string]any{"state": escapes, "text": "down" + escapes, "do": escapes}, "backend": map[string]any{},
		"servers": []any{server}, "enabled": true, "last_join_error": escapes, "members": []any{member},
		"leaders": []any{map[string]any{"server": "pacs", "leader": "orthanc-1" + escapes}, map[string]any{"server": escapes, "leader": "orthanc-1"}},
	}
	return startFakeServer(t, func(w http.ResponseWriter, r *http.Request) {
		response := data
		if strings.HasSuffix(r.URL.Path, "/status") {
			response = map[string]any{"status": escapes, "sending": data["sending"], "members": 1, "reasons": []string{"down" + escapes}}
		}
		_ = json.NewEncoder(w).Encode(map[string]any{"data": response})
	})
}

func TestReports_PrintNoControlCharacters(t *testing.T) {
	t.Parallel()
	instance := startMaliciousInstance(t)
	for _, args := range [][]string{{"members"}, {"servers"}, {"keys"}, {"token", "pacs"}} {
		for _, more := range [][]string{nil, {"--json"}} {
			got := runCommand(t, "", append(append(args, instance), more...)...)
			wantNoControlCharacters(t, got.out+got.errOut)
			if got.code != exitOK || !strings.Contains(got.out, instance) {
				t.Errorf("%v %v: %+v", args, more, got)
			}
		}
	}
	opts := apiclient.Options{Timeout: apiclient.DefaultTimeout}
	ctx, stop := context.WithCancel(t.Context())
	output := &logtest.Buffer{}
	must(t, report.WatchInstances(ctx, opts, writerFunc(func(p []byte) (int, error) { stop(); return output.Write(p) }), time.Minute, []string{instance}))
	wantNoControlCharacters(t, output.String())
	if !strings.Contains(output.String(), "down") {
		t.Error(output)
	}
}

type writerFunc func(p []byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func wantNoControlCharacters(t *testing.T, text string) {
	t.Helper()
	for _, r := range text {
		if r != '\n' && (unicode.IsControl(r) || unicode.In(r, unicode.Cf, unicode.Zl, unicode.Zp)) {
			t.Fatalf("prints %q in %q", r, text)
		}
	}
}

// The reporting commands describe a running sidecar before and after its first request.
func TestReports_OfARunningSidecar(t *testing.T) {
	t.Parallel()
	p := startProcess(t, map[string]any{"CacheBackend": "gossip", "AllowInsecure": true, "Gossip": map[string]any{
		"BindAddr": "127.0.0.1", "BindPort": 0, "SecretKey": strings.Repeat("A", 43) + "=", "Peers": []string{"127.0.0.1:1"},
	}})
	runAsOperator := func(wanted int, args ...string) string {
		t.Helper()
		got := runCommand(t, "", append(args, "--token-file", p.dir+"/admin.token", "http://"+p.admin)...)
		if got.code != wanted {
			t.Errorf("%v: %+v", args, got)
		}
		if strings.Contains(got.out, "canary") {
			t.Errorf("%v: a secret in %s", args, got.out)
		}
		return got.out
	}
	wantContains := func(text string, words ...string) {
		t.Helper()
		for _, w := range words {
			if !strings.Contains(text, w) {
				t.Errorf("no %q in\n%s", w, text)
			}
		}
	}
	wantContains(runAsOperator(exitFailed, "token", "pacs"), "not asked for yet")
	wantContains(runAsOperator(exitOK, "servers"), "nothing sent yet")
	must(t, p.get(t.Context()))
	wantContains(runAsOperator(exitOK, "servers"), "nothing sent yet") // a query does not count as an upload
	must(t, p.requestStudies(t.Context(), http.MethodPost, strings.NewReader("a study")))
	eventually(t, func() error { // a response arrives before it is recorded
		if text := runAsOperator(exitOK, "servers"); !strings.Contains(text, "  sending ") {
			return errors.New(text)
		}
		return nil
	})
	wantContains(runAsOperator(exitOK, "servers"), "/dicom-web/")
	wantContains(runAsOperator(exitOK, "members"), "itself", "pacs", "no other instance has responded yet")
	wantContains(runAsOperator(exitOK, "keys"), "pacs", "valid for", "idp")
	wantContains(runAsOperator(exitOK, "token", "pacs"), "valid for", "idp")
	wantContains(runAsOperator(exitFailed, "token", "pasc"), "no server of this name")
	if got := runCommand(t, "", "members", "http://"+p.admin); got.code != exitFailed || !strings.Contains(got.out, "requires a login") {
		t.Errorf("%+v", got)
	}
}

// At a terminal, watch shows one table, reports when an instance stops responding, and leaves the
// last table on the restored screen.
func TestWatch_AtATerminal(t *testing.T) {
	t.Parallel()
	p := startProcess(t, nil)
	must(t, p.get(t.Context()))
	ours, theirs := openPTY(t)
	cmd := programCommand(t, "watch", "--every", "100ms", "--token-file", p.dir+"/admin.token", "http://"+p.admin)
	cmd.Stdout = theirs
	output := &logtest.Buffer{}
	go func() { _, _ = io.Copy(output, ours) }()
	must(t, cmd.Start())
	waitForOutput := func(text string) {
		t.Helper()
		eventually(t, func() error {
			if !strings.Contains(output.String(), text) {
				return fmt.Errorf("no %q in %q", text, output)
			}
			return nil
		})
	}
	waitForOutput("1 of 1")
	p.stop()
	waitForOutput("no answer since ")
	must(t, sendStopSignal(cmd, syscall.SIGINT))
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
	waitForOutput("\x1b[?1049l")
	_, after, _ := strings.Cut(output.String(), "\x1b[?1049l")
	if strings.Count(output.String(), "\x1b[?1049h") != 1 || strings.Contains(after, "\x1b") {
		t.Errorf("%q", output)
	}
}

// A token is shown on a terminal, but never written to a pipe.
func TestToken_IsRevealedAtATerminalOnly(t *testing.T) {
	t.Parallel()
	p := newProcess(t, nil)
	reveal := func(more ...string) *exec.Cmd {
		cmd := programCommand(t, append([]string{"token", "pacs", "--reveal", "sidecar.json"}, more...)...)
		cmd.Dir = p.dir
		return cmd
	}
	out, err := reveal().CombinedOutput()
	if err == nil || !strings.Contains(string(out), "only at a terminal") || strings.Contains(string(out), "idptest-") {
		t.Errorf("into a pipe: %v %s", err, out)
	}
	ours, theirs := openPTY(t)
	output, errOut := &logtest.Buffer{}, &logtest.Buffer{}
	go func() { _, _ = io.Copy(output, ours) }()
	cmd := reveal()
	cmd.Stdout, cmd.Stderr = theirs, errOut
	if err := cmd.Run(); err != nil || !strings.Contains(errOut.String(), "access to the archive for") {
		t.Errorf("at a terminal: %v %s", err, errOut)
	}
	eventually(t, func() error {
		if !strings.HasPrefix(output.String(), "idptest-") {
			return fmt.Errorf("shown %q", output)
		}
		return nil
	})
}

func TestInstanceClient_ExplainsFailedRequests(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := func(name, content string) string {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
		return filepath.Join(dir, name)
	}
	rejecting := startFakeServer(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) })
	silent := startFakeServer(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	secure := httptest.NewUnstartedServer(nil)
	secure.Config.ErrorLog = log.New(io.Discard, "", 0) // it would log the requests without TLS
	secure.StartTLS()
	t.Cleanup(secure.Close)
	aborting := startFakeServer(t, func(w http.ResponseWriter, _ *http.Request) { panic(http.ErrAbortHandler) })
	gone := freeport.ClosedServer()
	idle := httptest.NewServer(admin.NewIdle("1.2.3", "no section"))
	t.Cleanup(idle.Close)
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{gone.URL}, "check that Orthanc is running"},
		{[]string{silent, "--timeout", "100ms"}, "timeout after 100ms"},
		{[]string{strings.Replace(rejecting, "http:", "https:", 1)}, "this port does not use TLS"},
		{[]string{strings.Replace(secure.URL, "https:", "http:", 1)}, "start the address with https://"},
		{[]string{aborting}, "start the address with https://"},
		{[]string{rejecting}, "requires a login; add --user and --password-file"},
		{[]string{rejecting, "--user", "admin", "--password-file", file("pw", "secret\n")}, "check --user and the password in " + filepath.Join(dir, "pw")},
		{[]string{rejecting, "--token-file", file("token", "secret\n")}, "rejected the token in " + filepath.Join(dir, "token")},
		{[]string{rejecting, "--token-file", file("two", "a\nb\n")}, "only one line"},
		{[]string{idle.URL}, "the plugin is idle: no section; correct the configuration, then restart Orthanc"},
	} {
		if got := runCommand(t, "", append([]string{"servers"}, c.args...)...); got.code != exitFailed || !strings.Contains(got.out+got.errOut, c.want) {
			t.Errorf("%v: want %q, got %+v", c.args, c.want, got)
		}
	}
}

func TestServe_NamesTheKeyOfAnAddressInUse(t *testing.T) {
	t.Parallel()
	taken, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	defer taken.Close()
	p := newProcess(t, map[string]any{"AdminListen": taken.Addr().String()})
	cmd := programCommand(t, "serve", "sidecar.json")
	cmd.Dir = p.dir
	out, err := cmd.CombinedOutput()
	want := "error: AdminListen: " + taken.Addr().String() + " is in use"
	if err == nil || !strings.HasPrefix(string(out), want) || strings.Count(string(out), "\n") != 1 {
		t.Errorf("%v, got\n%swant %s", err, out, want)
	}
}

// Hospitals often set an HTTP proxy for all programs, which then responds instead of the instance.
func TestInstanceClient_NamesTheProxyThatItUsed(t *testing.T) {
	t.Parallel()
	proxy := startFakeServer(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
		_, _ = io.WriteString(w, "<html>")
	})
	for _, args := range [][]string{{"status"}, {"test", "pacs"}} {
		cmd := programCommand(t, append(args, "http://orthanc-1.example:8042")...)
		cmd.Env = append(cmd.Env, "http_proxy="+proxy, "HTTP_PROXY="+proxy)
		want := "went through the proxy " + strings.TrimPrefix(proxy, "http://") + "; to connect directly, set NO_PROXY=orthanc-1.example"
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%v: %v, want %q in\n%s", args, err, want, out)
		}
	}
}

// An address without a port means port 80. If no instance responds there, the error suggests
// Orthanc's port.
func TestClient_SuggestsOrthancsPort(t *testing.T) {
	t.Parallel()
	webServer, instance := startFakeServer(t, http.NotFound), startFilledInstance(t, diagnosis.Healthy).URL
	for _, tt := range []struct {
		address, listener string
		wantHint          bool
	}{
		{"http://localhost", "http://127.0.0.1:1", true},
		{"http://localhost", webServer, true},
		{"http://localhost:80", webServer, false},
		{"http://localhost", instance, false},
	} {
		client, err := apiclient.Options{}.NewClient()
		must(t, err)
		client.HTTP.Transport = &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, strings.TrimPrefix(tt.listener, "http://"))
		}}
		for _, text := range []string{report.FetchStatus(t.Context(), client, tt.address).Error, action.Send(t.Context(), client, tt.address, "nothing").Error} {
			if strings.Contains(text, "try localhost:8042") != tt.wantHint {
				t.Errorf("%s at %s: %q", tt.address, tt.listener, text)
			}
		}
	}
}

// An operator may give a server's name where a command expects an address.
func TestClient_SaysThatAnUnknownHostWasTakenForAnInstance(t *testing.T) {
	t.Parallel()
	client, err := apiclient.Options{}.NewClient()
	must(t, err)
	client.HTTP.Transport = &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		return nil, &net.DNSError{Err: "no such host", Name: "archive", IsNotFound: true}
	}}
	if header := client.Get(t.Context(), "http://archive", "failures", nil); !strings.Contains(header.Error, "not the name of an archive") {
		t.Error(header.Error)
	}
}
