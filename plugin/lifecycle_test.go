package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/node"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/testkit/waitfor"
)

// fakeNode is an appNode whose data path responds with "pong", except that it holds /hang until the
// request is cancelled. If panics is set, Start and the admin handler panic.
type fakeNode struct {
	cfg       node.Config
	creds     loopbackCredentials
	started   chan struct{}
	closed    chan struct{}
	cancelled chan struct{} // a held request was cancelled
	startErr  error
	closeErr  error
	panics    bool
	hangClose bool

	timeToClose time.Duration // the time that Close was given
}

func newFakeNode() *fakeNode {
	return &fakeNode{started: make(chan struct{}), closed: make(chan struct{}), cancelled: make(chan struct{}, 16)}
}

func (n *fakeNode) Start() error {
	close(n.started)
	if n.panics {
		panic("start")
	}
	return n.startErr
}

func (n *fakeNode) Admin() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if n.panics {
			panic("admin")
		}
		_, _ = io.WriteString(w, r.URL.Path)
	})
}

func (*fakeNode) RecordOversizedRequest(*http.Request, string) {}

func (n *fakeNode) Data() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if n.cfg.Authorize(r) != nil {
			http.Error(w, "who are you", http.StatusUnauthorized)
			return
		}
		if strings.HasSuffix(r.URL.Path, "/hang") {
			w.WriteHeader(http.StatusOK)
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
			n.cancelled <- struct{}{}
			return
		}
		_, _ = io.WriteString(w, "pong")
	})
}

func (n *fakeNode) Servers() []config.Server {
	yes, no := true, false
	return []config.Server{
		{Name: "pacs", Timeout: time.Hour},
		{Name: "two words", Timeout: time.Hour, DICOMweb: config.DICOMweb{HasDelete: &yes, ChunkedTransfers: &no}},
	}
}

func (n *fakeNode) RecordJobFailure(upload.JobFailure) {}

func (n *fakeNode) Outages() map[string]resend.Outage { return nil }

func (n *fakeNode) Gauges() map[string]float64 { return map[string]float64{"orthanc_oauth_members": 3} }

func (n *fakeNode) Close(ctx context.Context) error {
	deadline, _ := ctx.Deadline()
	n.timeToClose = time.Until(deadline)
	close(n.closed)
	if n.hangClose {
		<-ctx.Done()
		return ctx.Err()
	}
	return n.closeErr
}

// construct is a replacement for newNode that returns n.
func (n *fakeNode) construct(cfg node.Config) (appNode, error) {
	n.cfg = cfg
	return n, nil
}

func requireNoLeak(t *testing.T) {
	t.Helper()
	ignore := goleak.IgnoreCurrent()
	t.Cleanup(func() {
		http.DefaultClient.CloseIdleConnections()
		// Close does not wait for a running key derivation, which takes seconds with the race
		// detector.
		eventually(t, func() error { return goleak.Find(ignore) })
	})
}

func eventually(t *testing.T, f func() error) {
	t.Helper()
	waitfor.Success(t, waitfor.HangTimeout, f)
}

// startPlugin loads and starts a plugin, and waits until its servers are registered.
func startPlugin(t *testing.T, o *fakeOrthanc, n *fakeNode) *plugin {
	t.Helper()
	p, err := loadPlugin(o, n.construct)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	n.creds = p.credentials
	p.Started()
	eventually(t, func() error {
		if found := o.registeredServers(); len(found) != 2 {
			return fmt.Errorf("registered: %v", found)
		}
		return nil
	})
	return p
}

// getViaLoopback sends one request the way libcurl would for a registered server.
func getViaLoopback(t *testing.T, n *fakeNode, url, password string) (*http.Response, error) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.SetBasicAuth(n.creds.user, password)
	return http.DefaultClient.Do(req)
}

func TestPlugin_RegistersALoopbackAddressThatAnswers(t *testing.T) {
	requireNoLeak(t)
	o, n := newFakeOrthanc(), newFakeNode()
	startPlugin(t, o, n)
	for name, s := range o.registeredServers() {
		if name == "two words" && (s.HasDelete != "1" || s.ChunkedTransfers != "0" || s.HasWadoRsUniversalTransferSyntax != "") {
			t.Errorf("%s: %+v", name, s)
		}
		if s.Timeout != 3600 || s.Username != n.creds.user || !strings.HasPrefix(s.URL, "http://127.0.0.1:") {
			t.Errorf("%s: %+v", name, s)
		}
		resp, err := getViaLoopback(t, n, s.URL+"studies", n.creds.password)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if string(body) != "pong" {
			t.Errorf("%s answers %d %q", name, resp.StatusCode, body)
		}
	}
	if o.env["no_proxy"] != loopbackIP {
		t.Errorf("environment %v", o.env)
	}
}

func TestLoad_NeitherCallsOrthancNorJoins(t *testing.T) {
	requireNoLeak(t)
	o, n := newFakeOrthanc(), newFakeNode()
	p, err := loadPlugin(o, n.construct)
	if err != nil {
		t.Fatal(err)
	}
	if gets, puts := o.callCounts(); gets+puts != 0 {
		t.Errorf("%d REST calls during Initialize", gets+puts)
	}
	select {
	case <-n.started:
		t.Error("joined during Initialize")
	default:
	}
	p.Close() // a plugin loaded after ours refused to start
	<-n.closed
	if gets, _ := o.callCounts(); gets != 0 {
		t.Error("REST call in Finalize")
	}
}

func TestLoad_LeavesNothingOpenAfterAnError(t *testing.T) {
	requireNoLeak(t)
	bad := errors.New("CFG-002: Url of server pacs is not a valid URL")
	_, err := loadPlugin(newFakeOrthanc(), func(node.Config) (appNode, error) {
		return nil, bad
	})
	if !errors.Is(err, bad) {
		t.Errorf("err = %v", err)
	}
	o := newFakeOrthanc()
	o.confErr = errDetached
	if _, err := loadPlugin(o, newFakeNode().construct); !errors.Is(err, errDetached) {
		t.Errorf("without a configuration: %v", err)
	}
	o, n := newFakeOrthanc(), newFakeNode()
	o.envErr = errors.New("out of memory")
	if _, err := loadPlugin(o, n.construct); !errors.Is(err, o.envErr) {
		t.Errorf("without an environment: %v", err)
	}
	<-n.closed
}

func TestStopped_UnregistersAbortsRequestsAndClosesTheListener(t *testing.T) {
	requireNoLeak(t)
	o, n := newFakeOrthanc(), newFakeNode()
	p := startPlugin(t, o, n)
	base := o.registeredServers()["pacs"].URL
	resp, err := getViaLoopback(t, n, base+"hang", n.creds.password)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	p.Stopped()
	if found := o.registeredServers(); len(found) != 0 {
		t.Errorf("still registered: %v", found)
	}
	if _, err := io.ReadAll(resp.Body); err == nil {
		t.Error("a request that was cut ended as if it were whole")
	}
	<-n.cancelled
	if _, err := new(net.Dialer).DialContext(t.Context(), "tcp", p.listener.Addr().String()); err == nil {
		t.Error("the listener still accepts")
	}
	if a := p.ServeAdmin(restRequest{method: http.MethodGet, path: "/dicomweb-oauth/live"}); a.status != http.StatusServiceUnavailable {
		t.Errorf("a route answers %d while stopping", a.status)
	}
	p.Stopped() // A second call is harmless.
	p.Close()
	<-n.closed
	p.Close()
	if lines := append(o.logLinesWith("WARN"), o.logLinesWith("ERROR")...); len(lines) != 0 {
		t.Errorf("an orderly stop logged %q", lines)
	}
}

func TestReset_EveryRunHasItsOwnPortAndPassword(t *testing.T) {
	requireNoLeak(t)
	o := newFakeOrthanc()
	passwords := map[string]bool{}
	for range 20 {
		n := newFakeNode()
		p := startPlugin(t, o, n)
		passwords[n.creds.password] = true
		resp, err := getViaLoopback(t, n, o.registeredServers()["pacs"].URL, "not "+n.creds.password)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusUnauthorized {
			t.Errorf("a wrong password: %d", resp.StatusCode)
		}
		p.Stopped()
		p.Close()
	}
	if len(passwords) != 20 {
		t.Errorf("%d passwords in 20 lives", len(passwords))
	}
}

func TestClose_IsBoundedWhenEverythingHangs(t *testing.T) {
	o, n := newFakeOrthanc(), newFakeNode()
	n.hangClose = true
	p := startPlugin(t, o, n)
	hang := make(chan struct{})
	o.update(func(o *fakeOrthanc) { o.hang = hang })
	defer close(hang)

	// Both calls must return while Orthanc and the node still hang.
	p.Stopped()
	p.Close()
	<-n.closed
	if n.timeToClose > closeTimeout {
		t.Errorf("the node was given %v to close, want at most %v", n.timeToClose, closeTimeout)
	}
	if len(o.logLinesWith("some background tasks did not finish")) != 1 {
		t.Errorf("log %q", o.logLinesWith(""))
	}
}

func TestPlugin_RecoversPanics(t *testing.T) {
	requireNoLeak(t)
	o, n := newFakeOrthanc(), newFakeNode()
	n.panics = true
	p := startPlugin(t, o, n)
	if a := p.ServeAdmin(restRequest{method: http.MethodGet, path: "/dicomweb-oauth/live"}); a.status != http.StatusInternalServerError {
		t.Errorf("a handler that panics answers %d", a.status)
	}
	eventually(t, func() error {
		if n := len(o.logLinesWith("internal error")); n != 2 {
			return fmt.Errorf("%d panics logged, want those of start and route", n)
		}
		return nil
	})
}

func TestStarted_ContinuesStandaloneIfItCannotJoin(t *testing.T) {
	requireNoLeak(t)
	o, n := newFakeOrthanc(), newFakeNode()
	n.startErr = errors.New("port 7946 in use")
	startPlugin(t, o, n)
	eventually(t, func() error {
		if lines := o.logLinesWith("port 7946 in use"); len(lines) != 1 {
			return fmt.Errorf("log %q", o.logLinesWith(""))
		}
		return nil
	})
}

func TestRefreshGauges_ReachOrthancsMetrics(t *testing.T) {
	o, n := newFakeOrthanc(), newFakeNode()
	p := startPlugin(t, o, n)
	p.RefreshGauges()
	if o.gauges["orthanc_oauth_members"] != 3 {
		t.Errorf("gauges %v", o.gauges)
	}
	p.Stopped()
	clear(o.gauges)
	p.RefreshGauges()
	if len(o.gauges) != 0 {
		t.Errorf("gauges after the stop: %v", o.gauges)
	}
}
