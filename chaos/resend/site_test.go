//go:build chaos

package resend

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

const pluginVar = "ORTHANC_OAUTH_PLUGIN"

// These are values of a job's ErrorCode. The last two occur if transactions overlap in PostgreSQL.
const (
	jobCancelledCode       = 37
	databaseErrorCode      = 11
	serializationErrorCode = 42
)

// site configures its Orthancs with the section DicomWeb.OAuth.
type site struct {
	*testsite.Site
	hasPython bool // The Orthancs that start from now on load the Python plugin first.
}

func newSite(t *testing.T) *site {
	t.Helper()
	const graceInKubernetes = 30 * time.Second
	return &site{Site: testsite.New(t, testsite.Options{IsNested: true, Resend: true, StopGrace: graceInKubernetes})}
}

// addPythonScript gives a script to the Orthancs that start from now on.
func (s *site) addPythonScript(script string) {
	s.Settings["PythonScript"] = s.WriteFile("script.py", script)
	s.hasPython = true
}

// labelHider imitates Orthanc's authorization plugin, which Debian does not package. That plugin takes
// over the routes that list labels, and shows none to a caller without a token.
const labelHider = `import orthanc

def answer_nothing(output, uri, **request):
    output.AnswerBuffer("[]", "application/json")

for route in ("/tools/labels", "/studies/[^/]*/labels", "/instances/[^/]*/labels"):
    orthanc.RegisterRestCallback(route, answer_nothing)
`

// member is one run of an Orthanc.
type member struct {
	*testsite.Orthanc
	t *testing.T
}

// startMember starts an Orthanc. If port is 0, it gets a new one, as a recreated pod gets a new name.
func (s *site) startMember(identifier string, port int) *member {
	s.T.Helper()
	m := &member{Orthanc: s.NewOrthanc(identifier, nil), t: s.T}
	m.Config.Port = cmp.Or(port, m.Config.Port)
	if s.hasPython {
		m.Config.Plugins = slices.Insert(m.Config.Plugins, 0, s.PluginPath("libOrthancPython.so"))
	}
	m.Start()
	return m
}

// connect configures a server that leads to an archive.
func (s *site) connect(server string, archive *stow.Archive) {
	s.Servers[server] = &testsite.Server{URL: archive.ServiceURL(), Archive: archive}
}

// changeURL points a server at another archive, and has the members reload their configuration.
func (s *site) changeURL(server string, to *stow.Archive, members []*member) {
	s.T.Helper()
	for _, m := range members {
		file := filepath.Join(s.Fleet.Dir(), m.Name+".json")
		config, err := os.ReadFile(file)
		must(s.T, err)
		must(s.T, os.WriteFile(file, bytes.ReplaceAll(config, []byte(s.Archive(server).ServiceURL()), []byte(to.ServiceURL())), 0o600))
		m.post("/dicomweb-oauth/reload", struct{}{}, nil)
	}
	s.connect(server, to)
}

func (m *member) get(path string, into any) {
	m.t.Helper()
	must(m.t, m.Get(m.t.Context(), path, into))
}

func (m *member) post(path string, body, into any) {
	m.t.Helper()
	must(m.t, m.Post(m.t.Context(), path, body, into))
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
	testsite.Await(m.t, 3*time.Minute, func() error {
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

func (m *member) listUnsent() []diagnosis.UnsentStudy {
	m.t.Helper()
	list, err := m.Unsent()
	must(m.t, err)
	if list.Total != len(list.Studies) {
		m.t.Fatalf("the %d unsent studies of %s do not fit on one page", list.Total, m.Name)
	}
	return list.Studies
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

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
