//go:build chaos

package bench

import (
	"context"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/proctest"
)

// newestOrthancVar names a second Orthanc, which is measured after the installed one.
const newestOrthancVar = "ORTHANC_OAUTH_NEWEST_ORTHANC"

// benchThroughOrthanc sends queries through Orthanc's DICOMweb routes: to a server that the plugin
// has registered, and to one from Orthanc's own configuration.
func benchThroughOrthanc(t *testing.T) *reportSection {
	plugin := os.Getenv(pluginVar)
	if plugin == "" {
		t.Skip(pluginVar + " is not set: run make figures SUITE=bench")
	}
	out := &reportSection{
		title: "Query an archive through Orthanc", columns: []string{colRequestRate, colRatio, colCPUPerRequest}, details: []string{colCPUPerRequest},
		about: "Clients call `POST /dicom-web/servers/{name}/qido` for an https archive. Without the plugin, Orthanc sends a fixed `Authorization` header and opens a new connection for each request. " +
			"The plugin reuses its connections, so the ratio depends on what a TLS connection costs on the machine.",
	}
	programs := []string{proctest.FindTools().Orthanc}
	if newest := os.Getenv(newestOrthancVar); newest != "" {
		programs = append(programs, newest)
	}
	for _, program := range programs {
		o := startOrthancWithBothServers(t, program, plugin)
		version := programVersion(t, "Orthanc", program, "--version")
		for _, callers := range []int{1, 8} {
			if *sliceFlag && callers != 8 {
				continue // one variant is enough to show that it works
			}
			turn := func(server string) func(*testing.T) measurements {
				return func(t *testing.T) measurements { return measureOrthancQueries(t, o, server, callers) }
			}
			c := &benchComparison{name: version + ", " + pluralize(callers, "connection")}
			c.candidates = []benchCandidate{{kindPlugin, turn("pacs")}, {kindPlainOrthanc, turn("plain")}}
			c.runRounds(t, roundCount())
			c.computeRatios(colRequestRate)
			out.comparisons = append(out.comparisons, c)
		}
		o.Stop()
	}
	return out
}

// startOrthancWithBothServers starts an Orthanc that knows one archive as "pacs" through the plugin, and as "plain" without it.
func startOrthancWithBothServers(t *testing.T, program, plugin string) *proctest.Orthanc {
	t.Helper()
	env := newBenchEnv(t)
	tools := proctest.FindTools()
	tools.Orthanc = program
	archive := env.startArchive(t)
	o, err := env.StartOrthanc(t.Context(), proctest.OrthancConfig{
		Tools: tools, Name: "orthanc", Plugins: []string{tools.DicomWeb, plugin},
		Settings: map[string]any{
			"HttpsCACertificates": env.caFile,
			"DicomWeb": map[string]any{
				"Servers": map[string]any{"plain": map[string]any{"Url": archive + "/", "HttpHeaders": map[string]string{"Authorization": fixedToken}}},
				"OAuth":   map[string]any{"CacheBackend": "memory", "Servers": map[string]any{"pacs": env.serverConfig(archive + "/")}},
			},
		},
	})
	must(t, err)
	must(t, proctest.Eventually(t.Context(), 30*time.Second, func(ctx context.Context) error { return o.CheckServerRegistered(ctx, "pacs") }))
	o.HTTP = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64}}
	t.Cleanup(o.HTTP.CloseIdleConnections)
	return o
}

// measureOrthancQueries lets the given number of callers send queries for a second.
func measureOrthancQueries(t *testing.T, o *proctest.Orthanc, server string, callers int) measurements {
	t.Helper()
	const body = `{"Uri": "/studies", "Arguments": {"limit": "1"}}`
	var all sync.WaitGroup
	var answers atomic.Int64
	before, _ := processGroupCPUAndMemory(t, o.Process)
	began := time.Now()
	for range callers {
		all.Go(func() {
			for ; time.Since(began) < time.Second; answers.Add(1) {
				if _, err := o.Do(t.Context(), http.MethodPost, "/dicom-web/servers/"+server+"/qido", "application/json", io.Reader(strings.NewReader(body))); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	took := time.Since(began)
	after, _ := processGroupCPUAndMemory(t, o.Process)
	n := float64(answers.Load())
	return measurements{colRequestRate: n / took.Seconds(), colCPUPerRequest: float64((after - before).Microseconds()) / n}
}
