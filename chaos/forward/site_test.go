//go:build chaos

package forward

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

const (
	server  = "archive"
	longAgo = "20000101T000000"
)

// site configures its Orthancs with the section DicomWebOAuth.
type site struct {
	*testsite.Site
	binary string

	// These fields are set by addOrthancArchive.
	archive *proctest.Orthanc
	gate    *idptest.Server // It can be taken down for an outage.
}

func newSite(t *testing.T) *site {
	t.Helper()
	s := &site{Site: testsite.New(t, testsite.Options{}), binary: os.Getenv("ORTHANC_OAUTH_BINARY")}
	if s.binary == "" {
		testenv.SkipOrFail(t, "needs ORTHANC_OAUTH_BINARY")
	}
	s.Settings["StableAge"] = 1
	return s
}

// addOrthancArchive points the server at a real Orthanc, which also responds to queries.
func (s *site) addOrthancArchive() {
	s.T.Helper()
	upstream, err := s.Fleet.StartArchive(s.T.Context(), s.Tools, "password")
	must(s.T, err)
	s.archive = &proctest.Orthanc{
		Process: s.Fleet.Processes()[0],
		Base:    "http://" + upstream.Host, User: upstream.User.Username(), Password: "password", HTTP: http.DefaultClient,
	}
	s.gate = s.Listen(idptest.NewGate(idptest.GateConfig{State: s.Provider.State, Upstream: upstream}))
	s.Servers[server] = &testsite.Server{URL: s.gate.URL + "/dicom-web/"}
}

// scriptSettings returns the settings that enable the forwarding script.
func (s *site) scriptSettings(since string) map[string]any {
	s.T.Helper()
	script, err := os.ReadFile("../../deploy/lua/forward.lua")
	must(s.T, err)
	file := s.WriteFile("forward.lua", strings.Replace(string(script), "SINCE = ''", "SINCE = '"+since+"'", 1))
	return map[string]any{"LuaScripts": []string{file}, "LuaHeartBeatPeriod": 1}
}

// member is an Orthanc of a site.
type member struct {
	*testsite.Orthanc
	site *site
}

// newMember configures an Orthanc with the plugin, without starting it.
func (s *site) newMember(name string, settings map[string]any) *member {
	return &member{Orthanc: s.NewOrthanc(name, settings), site: s}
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
	t := m.site.T
	t.Helper()
	startedAt := time.Now()
	process, err := m.site.Fleet.Start(proctest.Spec{
		Name: fmt.Sprintf("verify%d", len(m.site.Fleet.Processes())), Path: m.site.binary,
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

// importer is an Orthanc that can store images.
type importer interface {
	ImportInstances(context.Context, []idptest.Instance) ([]proctest.StoredInstance, error)
}

func store(t *testing.T, o importer, images []idptest.Instance) []proctest.StoredInstance {
	t.Helper()
	stored, err := o.ImportInstances(t.Context(), images)
	must(t, err)
	return stored
}

func parseURL(t *testing.T, text string) *url.URL {
	t.Helper()
	parsed, err := url.Parse(text)
	must(t, err)
	return parsed
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
