package main

import (
	"context"
	"testing"
	"time"

	"orthanc-oauth/chaos/flood"
	"orthanc-oauth/internal/testkit/testenv"
)

// TestServe_FloodCostsLittleAndTheDataPathIsServed floods each listener in turn. With the chaos
// build tag, the flood has the size given in docs/security.md; without the tag, a tenth of that
// size.
func TestServe_FloodCostsLittleAndTheDataPathIsServed(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, path string
		addr       func(*sidecarProcess) string
	}{
		{"data path", "/pacs/studies", func(p *sidecarProcess) string { return p.data }},
		{"admin routes", "/dicomweb-oauth/cache/clear", func(p *sidecarProcess) string { return p.admin }},
	} {
		t.Run(c.name, func(t *testing.T) {
			requireRoot(t)
			p := startProcess(t, nil)
			must(t, p.get(t.Context()))
			r, err := flood.Attack{
				PID: p.cmd.Process.Pid, Addr: c.addr(p), Waves: flood.Waves(c.path), Hold: flood.Time,
				Probe: func(ctx context.Context) error { return p.get(ctx) },
			}.Run(t.Context())
			must(t, err)
			t.Log(r)
			if err := r.Check(); err != nil {
				t.Error(err)
			}
			must(t, p.getAdmin(t.Context(), "/dicomweb-oauth/status"))
		})
	}
}

// requireRoot skips the test unless it runs as root. Only root can read the resource usage of a
// sidecar.
func requireRoot(t *testing.T) {
	t.Helper()
	testenv.RequireRoot(t, "to look into a process that forbids it")
}

// The sidecar may open only 256 files. A client, with or without credentials, keeps 400 admin
// connections open after a successful response. The data path must still work.
func TestServe_AdminCannotStarveTheDataPath(t *testing.T) {
	t.Parallel()
	for who, header := range map[string]string{"anybody": "", "operator": "Authorization: Bearer " + adminToken + "\r\n"} {
		t.Run(who, func(t *testing.T) {
			requireRoot(t)
			p := newProcess(t, nil)
			p.cmd.Args = append([]string{"sh", "-c", `ulimit -n 256; exec "$0" "$@"`, p.cmd.Path}, p.cmd.Args[1:]...)
			p.cmd.Path = "/bin/sh"
			p.start()
			must(t, p.get(t.Context()))
			text := "GET /dicomweb-oauth/live HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
			if header != "" {
				text = "GET /dicomweb-oauth/status HTTP/1.1\r\nHost: 127.0.0.1\r\n" + header + "\r\n"
			}
			r, err := flood.Attack{
				PID: p.cmd.Process.Pid, Addr: p.admin, Waves: []flood.Wave{{Name: "kept", Count: 400, Text: text}}, Hold: 3 * time.Second,
				Probe: func(ctx context.Context) error { return p.get(ctx) },
			}.Run(t.Context())
			must(t, err)
			t.Log(r)
			if err := r.Check(); err != nil {
				t.Error(err)
			}
		})
	}
}
