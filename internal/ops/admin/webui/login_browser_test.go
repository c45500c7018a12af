//go:build chaos

package webui_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"

	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/doctor"
)

// The reverse proxy replaces Host, as nginx does. Over plain HTTP, a browser sends no
// Sec-Fetch-Site.
func TestPage_WorksByPlainHTTPBehindAProxy(t *testing.T) {
	const token = "0123456789abcdef0123"
	auth, err := admin.NewAuthenticator([]byte(token))
	must(t, err)
	var withFetchMetadata, doctorRuns atomic.Int32
	conf := healthyScene().config()
	conf.Doctor = func(context.Context) (doctor.Report, error) { doctorRuns.Add(1); return doctor.Report{}, nil }
	plugin := http.StripPrefix("/plugin", admin.New(conf)) // The plugin leaves authentication to Orthanc.
	conf.Auth = auth
	sidecar := admin.New(conf)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Sec-Fetch-Site") != "" {
			withFetchMetadata.Add(1)
		}
		at := portOf(r.Host)
		r.Host = "127.0.0.1:8044"
		switch {
		case r.URL.Path == "/evil":
			w.Header().Set("Content-Type", "text/html")
			fmt.Fprintf(w, `<script>var done = 0</script><img src="http://pacs.example:%s/plugin/dicomweb-oauth/doctor" referrerpolicy=no-referrer onerror="done++">`, at)
		case strings.HasPrefix(r.URL.Path, "/plugin"):
			plugin.ServeHTTP(w, r)
		default:
			sidecar.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, server.URL+"/dicomweb-oauth/ui/link", nil)
	must(t, err)
	req.Header.Set("Authorization", "Bearer "+token)
	resp, err := server.Client().Do(req)
	must(t, err)
	defer resp.Body.Close()
	var response struct{ Data struct{ Link string } }
	text, err := io.ReadAll(resp.Body)
	must(t, err)
	must(t, json.Unmarshal(text, &response))

	b, at := openTab(t), "http://pacs.example:"+portOf(server.URL)
	b.loadPage(at+"/dicomweb-oauth/ui/"+response.Data.Link, desktop)
	run(b, chromedp.Evaluate[chromedp.Void]("document.querySelector('#servers button').click()"))
	b.waitUntil("document.querySelector('[data-is=result]').textContent === 'Token and query OK.'")
	b.wantNoErrors(at)

	run(b, chromedp.Navigate("http://evil.example:"+portOf(server.URL)+"/evil"))
	b.waitUntil("done === 1")
	if doctorRuns.Load() != 0 {
		t.Error("an image on another site had the doctor look")
	}

	b.loadPage(at+"/dicomweb-oauth/ui/", desktop)
	run(b, chromedp.Evaluate[chromedp.Void]("document.querySelector('#leave').click()"))
	b.waitUntil("document.querySelector('#sentence').textContent === 'This instance requires a login.' && document.querySelector('#leave').hidden")
	if got := b.visible("#banner code"); got != "orthanc-oauth ui --sidecar" {
		t.Errorf("after the logout, the page names the command %q", got)
	}
	if got := b.text("body"); strings.Contains(got, "azure") || strings.Contains(got, "orthanc-1") {
		t.Errorf("after the logout, the page still contains %q", got)
	}
	for path, want := range map[string]string{response.Data.Link: "This login link has already been used", "": "You are not logged in."} {
		run(b, chromedp.Navigate(at+"/dicomweb-oauth/ui/"+path))
		if got := b.text("body"); !strings.HasPrefix(got, want) || !strings.Contains(got, "orthanc-oauth ui --sidecar") {
			t.Errorf("ui/%s shows %q", path, got)
		}
	}
	if withFetchMetadata.Load() != 0 {
		t.Error("the browser has told more than it does to plain HTTP addresses")
	}
}

func portOf(host string) string { return host[strings.LastIndex(host, ":")+1:] }

// Without --sidecar, a command calls Orthanc's port.
func TestPage_OfASidecarNamesCommandsThatCallTheSidecar(t *testing.T) {
	b, s := openTab(t), outageScene()
	s.backlog.isSidecar = true
	s.backlog.hasProxyList = true
	s.backlog.entries = slices.Repeat(s.backlog.entries, 13) // The page names the command that lists the rest.
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	const resendAndList = "orthanc-oauth resend azure --sidecar|orthanc-oauth unsent --details --server azure --sidecar|"
	const want = resendAndList + resendAndList + "orthanc-oauth unsent drop --server azure --study STUDY --sidecar|--force|orthanc-oauth unsent --wide --sidecar"
	if got := b.visible("code"); got != want {
		t.Errorf("the commands are %s", got)
	}
}
