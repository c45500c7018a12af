//go:build chaos

package resend

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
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
	pluginVar    = "ORTHANC_OAUTH_PLUGIN"
	clientSecret = "secret-of-some-length"
	// stopGrace is the time between SIGTERM and SIGKILL in Kubernetes.
	stopGrace = 30 * time.Second
)

// These are values of a job's ErrorCode. The last two occur if transactions overlap in PostgreSQL.
const (
	jobCancelledCode       = 37
	databaseErrorCode      = 11
	serializationErrorCode = 42
)

// site is a set of Orthancs with their identity provider and their archives.
type site struct {
	t           *testing.T
	fleet       *proctest.Fleet
	provider    *idptest.IdP
	providerURL string

	// These fields configure the Orthancs that start from now on.
	plugin   string
	database *proctest.Postgres       // If it is nil, each Orthanc uses SQLite.
	servers  map[string]*stow.Archive // by the name of the server
	settings map[string]any
	// hasNoMetadataCache keeps the DICOMweb plugin from reading each series when it becomes stable.
	hasNoMetadataCache bool
	others             []string // the file names of further plugins

	forwardsTo string // This server has Forward.
}

func newSite(t *testing.T) *site {
	t.Helper()
	if tools := proctest.FindTools(); os.Getenv(pluginVar) == "" || tools.Orthanc == "" || tools.DicomWeb == "" {
		testenv.SkipOrFail(t, "%s names no plugin, or Orthanc or its DICOMweb plugin are not installed", pluginVar)
	}
	fleet, err := proctest.New(context.WithoutCancel(t.Context()), proctest.Options{})
	must(t, err)
	t.Cleanup(fleet.Close)
	s := &site{t: t, fleet: fleet, plugin: os.Getenv(pluginVar), servers: map[string]*stow.Archive{}, settings: map[string]any{}}
	t.Cleanup(s.saveLogs)
	s.provider = idptest.New(idptest.Options{Clients: []idptest.Client{{ID: "orthanc", Secrets: []string{clientSecret}}}, Lifetime: time.Hour})
	server, err := idptest.Listen(s.provider, idptest.ServerOptions{})
	must(t, err)
	t.Cleanup(server.Close)
	s.providerURL = server.URL
	return s
}

// storage returns the folder of the files, which Orthancs on one database share.
func (s *site) storage() string { return filepath.Join(s.fleet.Dir(), "storage") }

// labelHider imitates Orthanc's authorization plugin, which Debian does not package. That plugin takes
// over the routes that list labels, and shows none to a caller without a token.
const labelHider = `import orthanc

def answer_nothing(output, uri, **request):
    output.AnswerBuffer("[]", "application/json")

for route in ("/tools/labels", "/studies/[^/]*/labels", "/instances/[^/]*/labels"):
    orthanc.RegisterRestCallback(route, answer_nothing)
`

// hideLabels puts labelHider in front of the Orthancs that start from now on.
func (s *site) hideLabels() {
	script := filepath.Join(s.fleet.Dir(), "hide_labels.py")
	must(s.t, os.WriteFile(script, []byte(labelHider), 0o600))
	s.settings["PythonScript"] = script
	s.others = append(s.others, "libOrthancPython.so")
}

// saveLogs copies the logs to the test's artifact folder (see -artifacts) if the test has failed.
func (s *site) saveLogs() {
	if !s.t.Failed() {
		return
	}
	for _, process := range s.fleet.Processes() {
		if err := os.WriteFile(filepath.Join(s.t.ArtifactDir(), process.Name+".log"), []byte(process.Log(64<<20)), 0o600); err != nil {
			s.t.Log(err)
		}
	}
}

// member is one run of an Orthanc.
type member struct {
	*proctest.Orthanc
	t          *testing.T
	identifier string // its DatabaseServerIdentifier
	port       int
}

// startMember starts an Orthanc. If port is 0, it gets a new one, as a recreated pod gets a new name.
func (s *site) startMember(identifier string, port int) *member {
	s.t.Helper()
	var err error
	if port == 0 {
		port, err = freeport.Take()
		must(s.t, err)
	}
	var servers []any
	for name, a := range s.servers {
		server := map[string]any{
			"Name": name, "Url": a.ServiceURL(), "TokenEndpoint": s.providerURL + "/token", "ClientId": "orthanc", "ClientSecret": clientSecret,
		}
		if name == s.forwardsTo { // Older versions do not know the setting.
			server["Forward"] = true
		}
		servers = append(servers, server)
	}
	tools := proctest.FindTools()
	config := proctest.OrthancConfig{
		Tools: tools, Name: fmt.Sprintf("%s-run%d", identifier, len(s.fleet.Processes())), Port: port,
		Plugins: []string{tools.DicomWeb, s.plugin},
		Settings: map[string]any{
			"DatabaseServerIdentifier": identifier, "SyncStorageArea": false,
			"DicomWeb": map[string]any{
				"EnableMetadataCache": !s.hasNoMetadataCache,
				"OAuth":               map[string]any{"Resend": true, "Servers": servers},
			},
		},
	}
	if s.database != nil {
		config.Plugins = append(config.Plugins, filepath.Join(filepath.Dir(tools.DicomWeb), "libOrthancPostgreSQLIndex.so"))
		config.Settings["PostgreSQL"] = s.database.OrthancSettings()
		config.Settings["StorageDirectory"] = s.storage()
	}
	for _, name := range s.others {
		config.Plugins = slices.Insert(config.Plugins, 0, filepath.Join(filepath.Dir(tools.DicomWeb), name))
	}
	maps.Copy(config.Settings, s.settings)
	m := &member{t: s.t, identifier: identifier, port: port}
	m.Orthanc, err = s.fleet.StartOrthanc(s.t.Context(), config)
	must(s.t, err)
	s.t.Cleanup(m.Kill)
	for name := range s.servers {
		must(s.t, proctest.Eventually(s.t.Context(), time.Minute, func(ctx context.Context) error { return m.CheckServerRegistered(ctx, name) }))
	}
	return m
}

// changeURL points a server at another archive, and has the members reload their configuration.
func (s *site) changeURL(server string, to *stow.Archive, members []*member) {
	s.t.Helper()
	for _, m := range members {
		file := filepath.Join(s.fleet.Dir(), m.Name+".json")
		config, err := os.ReadFile(file)
		must(s.t, err)
		must(s.t, os.WriteFile(file, bytes.ReplaceAll(config, []byte(s.servers[server].ServiceURL()), []byte(to.ServiceURL())), 0o600))
		m.post("/dicomweb-oauth/reload", struct{}{}, nil)
	}
	s.servers[server] = to
}

// terminate stops the Orthanc with SIGTERM.
func (m *member) terminate() {
	m.t.Helper()
	must(m.t, m.Signal(syscall.SIGTERM))
	select {
	case <-m.Done():
	case <-time.After(stopGrace):
		m.Kill()
	}
	if m.ExitCode() != 0 {
		m.t.Errorf("%s has ended with %s after SIGTERM", m.Name, m.State())
	}
}

func (m *member) get(path string, into any) {
	m.t.Helper()
	must(m.t, m.Get(m.t.Context(), path, into))
}

func (m *member) post(path string, body, into any) {
	m.t.Helper()
	must(m.t, m.Post(m.t.Context(), path, body, into))
}

// submit starts a job that sends resources to a server, and returns its id.
func (m *member) submit(ctx context.Context, server string, resources ...string) (string, error) {
	var submitted struct{ ID string }
	err := m.Post(ctx, "/dicom-web/servers/"+server+"/stow", map[string]any{"Resources": resources, "Synchronous": false}, &submitted)
	return submitted.ID, err
}

// jobStatus is Orthanc's description of a job. It is zero if Orthanc has forgotten the job.
type jobStatus struct {
	ID, State        string
	ErrorCode        int
	EffectiveRuntime float64
}

func (j jobStatus) isActive() bool { return j.State == "Pending" || j.State == "Running" }

func (m *member) jobStatus(id string) (status jobStatus) {
	m.t.Helper()
	if err := m.Get(m.t.Context(), "/jobs/"+id, &status); !hasStatus(err, http.StatusNotFound) {
		must(m.t, err)
	}
	return status
}

// awaitJob waits until a job has ended or is paused.
func (m *member) awaitJob(id string) (status jobStatus) {
	m.t.Helper()
	await(m.t, 3*time.Minute, func() error {
		if status = m.jobStatus(id); status.isActive() {
			return fmt.Errorf("job %s of %s is %s", id, m.Name, status.State)
		}
		return nil
	})
	return status
}

// controlJob cancels, pauses, resumes or resubmits a job. Orthanc ignores that for a job in the wrong state.
func (m *member) controlJob(id, action string) {
	m.t.Helper()
	if err := m.Post(m.t.Context(), "/jobs/"+id+"/"+action, struct{}{}, nil); !hasStatus(err, http.StatusNotFound) {
		must(m.t, err)
	}
}

// openJobs returns the jobs that are queued, running or paused.
func (m *member) openJobs() (open []jobStatus) {
	m.t.Helper()
	var all []jobStatus
	m.get("/jobs?expand", &all)
	for _, job := range all {
		if job.isActive() || job.State == "Paused" {
			open = append(open, job)
		}
	}
	return open
}

// unsentEntry is one entry of the route "unsent".
type unsentEntry struct {
	Server, Study, State, Hold string
	Instances                  int
	UnknownJobs                int `json:"unknown_jobs"`
	Sending                    bool
}

func (m *member) listUnsent() []unsentEntry {
	m.t.Helper()
	var list struct {
		Data struct {
			Studies []unsentEntry
			Total   int
		}
	}
	m.get("/dicomweb-oauth/unsent", &list)
	if list.Data.Total != len(list.Data.Studies) {
		m.t.Fatalf("the %d unsent studies of %s do not fit on one page", list.Data.Total, m.Name)
	}
	return list.Data.Studies
}

// newInstance returns a small instance of a study that has a patient of its own.
func newInstance(study, number int) idptest.Instance {
	studyUID := fmt.Sprintf("1.2.3.%d", study)
	instance := idptest.Instance{
		Class: "1.2.840.10008.5.1.4.1.1.7", SOP: fmt.Sprintf("%s.1.%d", studyUID, number), StudyDate: "20260101", Modality: "OT",
		PatientName: "Doe^Jane", PatientID: fmt.Sprintf("P%d", study), Study: studyUID, Series: studyUID + ".1",
	}
	instance.Raw = instance.Encode(1 << 10)
	return instance
}

// storedInstance holds Orthanc's ids of an instance.
type storedInstance struct{ ID, ParentStudy, ParentPatient string }

func (m *member) store(ctx context.Context, instance idptest.Instance) (stored storedInstance, err error) {
	raw, err := m.write(ctx, http.MethodPost, "/instances", instance.Raw)
	if err == nil {
		err = proctest.Decode("/instances", raw, &stored)
	}
	return stored, err
}

// write repeats a request after a 500 or 503, with which Orthanc reports that transactions overlap.
func (m *member) write(ctx context.Context, method, path string, body []byte) (response []byte, err error) {
	for range 20 {
		response, err = m.Do(ctx, method, path, "application/dicom", bytes.NewReader(body))
		if !hasStatus(err, http.StatusInternalServerError) && !hasStatus(err, http.StatusServiceUnavailable) {
			break
		}
	}
	return response, err
}

func hasStatus(err error, code int) bool {
	status, ok := errors.AsType[*proctest.StatusError](err)
	return ok && status.Status == code
}

// poll calls check until it returns nil or the timeout is over, and returns its last result.
func poll(timeout time.Duration, check func() error) error {
	for deadline := time.Now().Add(timeout); ; time.Sleep(200 * time.Millisecond) {
		if err := check(); err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

func await(t *testing.T, timeout time.Duration, check func() error) {
	t.Helper()
	must(t, poll(timeout, check))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
