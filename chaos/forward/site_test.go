//go:build chaos

package forward

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

const (
	server       = "archive"
	clientSecret = "secret-of-some-length"
	longAgo      = "20000101T000000"
)

// site is an identity provider and an archive, to which Orthancs can be added.
type site struct {
	t              *testing.T
	fleet          *proctest.Fleet
	tools          proctest.Tools
	binary, plugin string
	provider       *idptest.IdP
	archive        *proctest.Orthanc
	gate           *idptest.Server // It can be taken down for an outage.
	section        map[string]any  // It configures the plugin or a sidecar.
}

func newSite(t *testing.T) *site {
	t.Helper()
	s := &site{t: t, tools: proctest.FindTools(), binary: os.Getenv("ORTHANC_OAUTH_BINARY"), plugin: os.Getenv("ORTHANC_OAUTH_PLUGIN")}
	if s.binary == "" || s.plugin == "" || s.tools.Orthanc == "" || s.tools.DicomWeb == "" {
		testenv.SkipOrFail(t, "needs Orthanc, its DICOMweb plugin, ORTHANC_OAUTH_BINARY and ORTHANC_OAUTH_PLUGIN")
	}
	var err error
	s.fleet, err = proctest.New(context.WithoutCancel(t.Context()), proctest.Options{})
	must(t, err)
	t.Cleanup(s.fleet.Close)
	t.Cleanup(s.saveLogs)

	provider := idptest.New(idptest.Options{Clients: []idptest.Client{{ID: "orthanc", Secrets: []string{clientSecret}}}, Lifetime: time.Hour})
	s.provider = provider
	providerServer := s.listen(provider)
	upstream, err := s.fleet.StartArchive(t.Context(), s.tools, "password")
	must(t, err)
	s.archive = &proctest.Orthanc{
		Process: s.fleet.Processes()[0],
		Client:  proctest.Client{Base: "http://" + upstream.Host, User: upstream.User.Username(), Password: "password", HTTP: http.DefaultClient},
	}
	s.gate = s.listen(idptest.NewGate(idptest.GateConfig{State: provider.State, Upstream: upstream}))
	s.section = map[string]any{"Servers": map[string]any{server: map[string]any{
		"Url": s.gate.URL + "/dicom-web/", "TokenEndpoint": providerServer.URL + "/token", "ClientId": "orthanc", "ClientSecret": clientSecret,
	}}}
	return s
}

func (s *site) listen(handler http.Handler) *idptest.Server {
	s.t.Helper()
	listener, err := idptest.Listen(handler, idptest.ServerOptions{Addr: fmt.Sprintf("127.0.0.1:%d", takePort(s.t))})
	must(s.t, err)
	s.t.Cleanup(listener.Close)
	return listener
}

// addCountingArchive points a server at a new archive, for the Orthancs that start from now on.
func (s *site) addCountingArchive(name string, forward bool) *stow.Archive {
	archive := stow.Start(s.t, name, s.provider)
	servers := s.section["Servers"].(map[string]any)
	settings := maps.Clone(servers[server].(map[string]any))
	settings["Url"] = archive.ServiceURL() + "/"
	settings["Forward"] = forward
	servers[name] = settings
	return archive
}

// saveLogs copies the logs to the test's artifact folder (see -artifacts) if the test has failed.
func (s *site) saveLogs() {
	for _, process := range s.fleet.Processes() {
		if s.t.Failed() {
			must(s.t, os.WriteFile(filepath.Join(s.t.ArtifactDir(), process.Name+".log"), []byte(process.Log(64<<20)), 0o600))
		}
	}
}

// scriptSettings returns the settings that enable the forwarding script.
func (s *site) scriptSettings(since string) map[string]any {
	s.t.Helper()
	script, err := os.ReadFile("../../deploy/lua/forward.lua")
	must(s.t, err)
	file, err := s.fleet.WriteFile("forward.lua", []byte(strings.Replace(string(script), "SINCE = ''", "SINCE = '"+since+"'", 1)))
	must(s.t, err)
	return map[string]any{"LuaScripts": []string{file}, "LuaHeartBeatPeriod": 1}
}

// member is an Orthanc that keeps its ports and its storage when it is restarted.
type member struct {
	*proctest.Orthanc
	site   *site
	name   string
	config proctest.OrthancConfig
}

// newMember configures an Orthanc with the plugin, without starting it.
func (s *site) newMember(name string, settings map[string]any) *member {
	storage := filepath.Join(s.fleet.Dir(), "storage")
	m := &member{site: s, name: name, config: proctest.OrthancConfig{
		Tools: s.tools, Port: takePort(s.t), Plugins: []string{s.tools.DicomWeb, s.plugin},
		Settings: map[string]any{
			"DatabaseServerIdentifier": name, "StorageDirectory": storage, "IndexDirectory": storage,
			"SyncStorageArea": false, "StableAge": 1, "DicomWebOAuth": s.section,
		},
	}}
	maps.Copy(m.config.Settings, settings)
	return m
}

func (m *member) start() {
	t := m.site.t
	t.Helper()
	m.config.Name = fmt.Sprintf("%s-run%d", m.name, len(m.site.fleet.Processes()))
	var err error
	m.Orthanc, err = m.site.fleet.StartOrthanc(t.Context(), m.config)
	must(t, err)
	t.Cleanup(m.Kill)
	await(t, time.Minute, func() error { return m.CheckServerRegistered(t.Context(), server) })
}

// terminate stops the Orthanc normally.
func (m *member) terminate() {
	t := m.site.t
	t.Helper()
	must(t, m.Signal(syscall.SIGTERM))
	select {
	case <-m.Done():
	case <-time.After(time.Minute):
		t.Fatalf("%s does not stop", m.Name)
	}
}

// verifyResult is the outcome of one run of orthanc-oauth verify --all --json.
type verifyResult struct {
	exitCode  int
	duration  time.Duration
	peakBytes int

	Selected, Listed int
	Studies          []struct {
		ID, State       string
		MissingImageIDs []string `json:"missing_image_ids"`
	}
}

var peakMemoryLine = regexp.MustCompile(`VmHWM:\s*(\d+) kB`)

func (m *member) verify() (result verifyResult) {
	t := m.site.t
	t.Helper()
	startedAt := time.Now()
	process, err := m.site.fleet.Start(proctest.Spec{
		Name: fmt.Sprintf("verify%d", len(m.site.fleet.Processes())), Path: m.site.binary,
		Args: []string{"verify", server, m.Base, "--all", "--json"},
	})
	must(t, err)
	// The peak that the kernel reports after the exit would include the memory of this test.
	for ; process.Running(); time.Sleep(20 * time.Millisecond) {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", process.Pid))
		if found := peakMemoryLine.FindSubmatch(status); found != nil {
			kibibytes, _ := strconv.Atoi(string(found[1]))
			result.peakBytes = kibibytes << 10
		}
	}
	result.duration = time.Since(startedAt)
	result.exitCode = process.ExitCode()
	if output := process.Log(64 << 20); json.Unmarshal([]byte(output), &result) != nil {
		t.Fatalf("verify printed:\n%s", output)
	}
	return result
}

func store(t *testing.T, o *proctest.Orthanc, images []idptest.Instance) []proctest.StoredInstance {
	t.Helper()
	stored, err := o.ImportInstances(t.Context(), images)
	must(t, err)
	return stored
}

func uidsOf(images []idptest.Instance) (uids []string) {
	for _, image := range images {
		uids = append(uids, image.SOP)
	}
	return uids
}

func takePort(t *testing.T) int {
	t.Helper()
	port, err := freeport.Take()
	must(t, err)
	return port
}

// await calls check twice a second until it returns nil, and fails the test after the timeout.
func await(t *testing.T, timeout time.Duration, check func() error) {
	t.Helper()
	deadline := time.Now().Add(timeout)
	for err := check(); err != nil; err = check() {
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
		time.Sleep(500 * time.Millisecond)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
