//go:build orthanc && cgo

package main

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

// warningAboutPlugin matches warnings and errors that the plugin logs, and those in which Orthanc
// reports the use of a deprecated call. Not every warning matches, because Orthanc also logs the
// loading of a plugin as a warning.
var warningAboutPlugin = regexp.MustCompile(`(?mi)^[WE]\d{4} .*(` + logPrefix + `|deprecated).*$`)

// testNoWarnings checks that the plugin causes no warning in either load order, even with a reset
// and a SIGTERM during requests.
func testNoWarnings(t *testing.T, library string) {
	for name, plugins := range map[string][]string{
		"ours first": {library, proctest.FindTools().DicomWeb},
		"ours last":  {proctest.FindTools().DicomWeb, library},
	} {
		t.Run(name, func(t *testing.T) {
			settings := map[string]any{"DicomWebOAuth": oauthSection(newFakeRemote(t)), "Plugins": plugins}
			p := startOrthanc(t, library, settings)
			eventually(t, func() error { return p.checkQuery(t) })
			p.reset(t)
			eventually(t, func() error { return p.checkQuery(t) })
			waitForClients := p.startQueryLoad(t)
			p.stopCleanly(t)
			waitForClients()
			for _, line := range warningAboutPlugin.FindAllString(p.logText(), -1) {
				if !strings.Contains(line, "result=client_gone") { // Orthanc aborted its own request.
					t.Errorf("a warning about us: %s", line)
				}
			}
		})
	}
}

// testWithOtherPlugins also loads Debian's plugins for transcoding, PostgreSQL and Python. It does
// not reset Orthanc: with the GDCM and Python plugins, Orthanc 1.13.0 crashes in a reset even
// without our plugin.
func testWithOtherPlugins(t *testing.T, library string) {
	plugins := []string{library, proctest.FindTools().DicomWeb}
	for _, name := range []string{"Gdcm", "PostgreSQLIndex", "PostgreSQLStorage", "Python"} {
		path := "/usr/share/orthanc/plugins/libOrthanc" + name + ".so"
		if _, err := os.Stat(path); err != nil {
			testenv.SkipOrFail(t, "needs %s; make deps installs it", path)
		}
		plugins = append(plugins, path)
	}
	p := startOrthanc(t, library, map[string]any{"DicomWebOAuth": oauthSection(newFakeRemote(t)), "Plugins": plugins})
	eventually(t, func() error { return p.checkQuery(t) })
	p.stopCleanly(t)
	for _, line := range warningAboutPlugin.FindAllString(p.logText(), -1) {
		t.Errorf("a warning about us: %s", line)
	}
}

// startQueryLoad starts eight clients that send queries until Orthanc exits. It returns when each
// client has had a response. The returned function waits for the clients to end.
func (p *orthancProcess) startQueryLoad(t *testing.T) (wait func()) {
	const clients = 8
	var answered atomic.Int32
	var all sync.WaitGroup
	query := func() bool {
		a, err := p.request(t.Context(), http.MethodPost, "/dicom-web/servers/pacs/get", `{"Uri":"/studies"}`)
		return err == nil && a.status == http.StatusOK
	}
	for range clients {
		all.Go(func() {
			for !query() && p.isRunning() { // The DICOMweb plugin may just have reloaded its servers.
			}
			answered.Add(1)
			for p.isRunning() {
				query()
			}
		})
	}
	eventually(t, func() error {
		if n := answered.Load(); n < clients {
			return fmt.Errorf("%d of %d clients have an answer", n, clients)
		}
		return nil
	})
	return all.Wait
}

func (p *orthancProcess) isRunning() bool {
	select {
	case <-p.Done():
		return false
	default:
		return true
	}
}
