package main

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

// nodeConfig returns a configuration for a real node whose archive and provider are at url. More is
// inserted into the OAuth section.
func nodeConfig(url, more string) string {
	return fmt.Sprintf(`{"DicomWeb": {"OAuth": {%s "Servers": [{
		"Name": "pacs", "Url": "%s/dicom-web", "TokenEndpoint": "%s/token",
		"ClientId": "orthanc", "ClientSecret": "canary-and-long-enough-for-anybody"
	}]}}}`, more, url, url)
}

func TestRealNode_AddsATokenOnlyForAuthorizedRequests(t *testing.T) {
	requireNoLeak(t)
	remote := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/token":
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, `{"access_token":"canary-token","token_type":"Bearer","expires_in":3600}`)
		case "/dicom-web/studies":
			_, _ = io.WriteString(w, r.Header.Get("Authorization"))
		}
	}))
	defer remote.Close()
	o, creds := newFakeOrthanc(), loopbackCredentials{}
	o.conf = nodeConfig(remote.URL, "")
	p, err := loadPlugin(o, newNode)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	p.Started()
	creds.user, creds.password = p.registrar.desired["pacs"].Username, p.registrar.desired["pacs"].Password
	for password, want := range map[string]string{creds.password: "Bearer canary-token", "wrong": ""} {
		resp, err := getViaLoopback(t, &fakeNode{creds: creds}, p.registrar.desired["pacs"].URL+"studies", password)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if (want == "") != (resp.StatusCode != http.StatusOK) || want != "" && string(body) != want {
			t.Errorf("password %.5q...: %d %q", password, resp.StatusCode, body)
		}
	}
	p.RefreshGauges()
	if o.gauges["orthanc_oauth_servers"] != 1 {
		t.Errorf("gauges %v", o.gauges)
	}
	p.Stopped()
	if lines := append(o.logLinesWith("canary"), o.logLinesWith(creds.password)...); len(lines) != 0 {
		t.Errorf("secrets logged: %q", lines)
	}
}

// Orthanc must start even if another process has the gossip port.
func TestRealNode_StartsThoughTheGossipPortIsTaken(t *testing.T) {
	requireNoLeak(t)
	taken, err := new(net.ListenConfig).Listen(t.Context(), "tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = taken.Close() })
	o := newFakeOrthanc()
	o.conf = nodeConfig("http://127.0.0.1:1", fmt.Sprintf(`"CacheBackend": "gossip",
		"Gossip": {"BindAddr": "127.0.0.1", "BindPort": %d},`, taken.Addr().(*net.TCPAddr).Port))
	p, err := loadPlugin(o, newNode)
	if err != nil {
		t.Fatal(err)
	}
	p.Started()
	p.Stopped()
	p.Close()
}
