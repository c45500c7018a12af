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
)

// complaint is a line that is a warning or an error, of ours or of what Orthanc thinks
// of how we use it. That it loads a plugin is a warning to Orthanc as well.
var complaint = regexp.MustCompile(`(?mi)^[WE]\d{4} .*(` + logName + `|deprecated).*$`)

// testQuiet holds what a guest owes: with either order of loading Orthanc's whole life,
// a reset and a SIGTERM among requests included, has no warning that is about us.
func testQuiet(t *testing.T, library string) {
	for name, plugins := range map[string][]string{
		"ours first": {library, proctest.Find().DicomWeb},
		"ours last":  {proctest.Find().DicomWeb, library},
	} {
		t.Run(name, func(t *testing.T) {
			settings := map[string]any{"DicomWebOAuth": section(newRemote(t)), "Plugins": plugins}
			p := start(t, library, settings)
			eventually(t, func() error { return p.works(t) })
			p.reset(t)
			eventually(t, func() error { return p.works(t) })
			ended := p.load(t)
			p.stops(t)
			ended()
			for _, line := range complaint.FindAllString(p.logged(), -1) {
				if !strings.Contains(line, "result=client_gone") { // Orthanc cut its own request off
					t.Errorf("a warning about us: %s", line)
				}
			}
		})
	}
}

// testBeside loads what else Debian has: transcoders, another database, another language.
// There is no reset here: with GDCM's and Python's plugins Orthanc 1.13.0 crashes in one
// without us as well.
func testBeside(t *testing.T, library string) {
	plugins := []string{library, proctest.Find().DicomWeb}
	for _, name := range []string{"Gdcm", "PostgreSQLIndex", "PostgreSQLStorage", "Python"} {
		path := "/usr/share/orthanc/plugins/libOrthanc" + name + ".so"
		if _, err := os.Stat(path); err != nil {
			t.Skip("not installed, as make orthanc-versions does:", path)
		}
		plugins = append(plugins, path)
	}
	p := start(t, library, map[string]any{"DicomWebOAuth": section(newRemote(t)), "Plugins": plugins})
	eventually(t, func() error { return p.works(t) })
	p.stops(t)
	for _, line := range complaint.FindAllString(p.logged(), -1) {
		t.Errorf("a warning about us: %s", line)
	}
}

// load has eight clients ask until Orthanc is gone. It returns when each has had an
// answer; ended waits for them.
func (p *process) load(t *testing.T) (ended func()) {
	const clients = 8
	var answered atomic.Int32
	var all sync.WaitGroup
	ask := func() bool {
		a, err := p.request(t.Context(), http.MethodPost, "/dicom-web/servers/pacs/get", `{"Uri":"/studies"}`)
		return err == nil && a.status == http.StatusOK
	}
	for range clients {
		all.Go(func() {
			for !ask() && p.alive() { // the DICOMweb plugin may just have forgotten its servers
			}
			answered.Add(1)
			for p.alive() {
				ask()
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

func (p *process) alive() bool {
	select {
	case <-p.Done():
		return false
	default:
		return true
	}
}
