package node

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
)

func TestBacklog_DegradesOnlyIfAnOperatorIsNeeded(t *testing.T) {
	t.Parallel()
	n, _ := startNode(t, newTestEnv(t).configSection(secretFile(t, oldSecret), nil))
	aged := func(age time.Duration) resend.Counts {
		return resend.Counts{Studies: 2, OldestAt: time.Now().Add(-age)}
	}
	for want, c := range map[string]struct {
		server resend.ServerSummary
		state  doctor.State
	}{
		"2 studies (0 images) are waiting for pacs":                 {resend.ServerSummary{Waiting: aged(0)}, doctor.StateFailed},
		"2 studies (0 images) for pacs failed earlier":              {resend.ServerSummary{Waiting: aged(5 * time.Minute), Failed: aged(5 * time.Minute), IsAutomatic: true}, doctor.StateNote},
		"2 studies (0 images) are waiting":                          {resend.ServerSummary{Waiting: aged(16 * time.Minute)}, doctor.StateFailed},
		"2 studies (0 images) for pacs are held":                    {resend.ServerSummary{Held: aged(0)}, doctor.StateFailed},
		"2 studies (0 images) for pacs are lost":                    {resend.ServerSummary{Lost: aged(0)}, doctor.StateFailed},
		"Images from unknown studies for pacs are lost":             {resend.ServerSummary{Lost: resend.Counts{Studies: 1, UnknownStudies: 1}}, doctor.StateFailed},
		"1 study and images from unknown studies for pacs are lost": {resend.ServerSummary{Lost: resend.Counts{Studies: 2, UnknownStudies: 1}}, doctor.StateFailed},
		"Orthanc has 3 unfinished upload jobs for pacs":             {resend.ServerSummary{UnfinishedJobs: resend.JobCounts{Total: 3}}, doctor.StateOK},
		"The list of unsent studies is incomplete":                  {resend.ServerSummary{HasFormerQueue: true}, doctor.StateNote},
	} {
		assessment := assessWith(c.server, nil)
		findings := diagnosis.ResendFindings(assessment)[1:] // The first says that Orthanc is starting.
		if len(findings) != 1 || findings[0].State != c.state || !strings.HasPrefix(findings[0].Observed, want) {
			t.Errorf("want %q as %s, got %+v", want, c.state, findings)
		}
		status := n.statusOf(assessment)
		isDegraded := status.Status == diagnosis.Degraded && len(status.Reasons) == 1
		if isDegraded != (c.state == doctor.StateFailed) || len(status.OtherReasons) > 0 {
			t.Errorf("%s: the status is %+v", want, status)
		}
	}
}

// fixedBacklog has only a summary.
type fixedBacklog struct {
	admin.Backlog
	summary resend.Summary
}

func (b fixedBacklog) Summary() resend.Summary         { return b.summary }
func (fixedBacklog) Capabilities() resend.Capabilities { return resend.Capabilities{} }

// assessWith returns the situation of a server "pacs" whose uploads work, and of an idle one.
func assessWith(unsent resend.ServerSummary, queue *diagnosis.ForwardStatus) diagnosis.Assessment {
	backlog := fixedBacklog{summary: resend.Summary{Servers: map[string]resend.ServerSummary{"pacs": unsent, "idle": {}}}}
	return diagnosis.Assess(backlog, diagnosis.Fleet{}, func() []diagnosis.ServerStatus {
		return []diagnosis.ServerStatus{{Name: "idle"}, {Name: "pacs", Forward: queue}}
	})
}

// unreachableOrthanc fails every call of the resend engine.
type unreachableOrthanc struct{ orthanc.API }

func (unreachableOrthanc) Do(orthanc.Request) (orthanc.Response, error) {
	return orthanc.Response{}, errors.New("the database is down")
}

func TestBacklog_SaysThatResendingIsNotWorking(t *testing.T) {
	t.Parallel()
	var engine *resend.Engine
	synctest.Test(t, func(t *testing.T) {
		engine = resend.New(resend.Config{Orthanc: unreachableOrthanc{}})
		engine.Start()
		time.Sleep(2 * time.Minute)
		_ = engine.Close(t.Context())
	})
	n, err := newNode(t, parseSection(t, newTestEnv(t).configSection(secretFile(t, oldSecret), nil)), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	n.cfg.Resend = engine
	n.backlog = engine
	n.clients.deriveRoot = deriveQuickly
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	const want = "resending is not working: the plugin cannot read Orthanc's version: "
	status := n.status(t.Context())
	if status.Status != diagnosis.Degraded || !strings.Contains(fmt.Sprint(status.OtherReasons), want) || !status.Backlog.NeedsAttention {
		t.Errorf("status: %+v", status)
	}
	if findings := diagnosis.ResendFindings(n.assess(t.Context())); len(findings) != 1 || findings[0].State != doctor.StateFailed || !strings.HasPrefix(findings[0].Observed, want) {
		t.Errorf("doctor: %+v", findings)
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(statusCollector{n})
	const metric = "# HELP orthanc_oauth_resend_ok 0 if a part of resending keeps failing, or the list of unsent studies cannot be stored, otherwise 1.\n" +
		"# TYPE orthanc_oauth_resend_ok gauge\northanc_oauth_resend_ok 0\n"
	if err := testutil.GatherAndCompare(registry, strings.NewReader(metric), "orthanc_oauth_resend_ok"); err != nil {
		t.Error(err)
	}
}

func TestStatus_IsDegradedWhileOrthancCannotReadTheArchivesResponse(t *testing.T) {
	t.Parallel()
	n, _ := startNode(t, newTestEnv(t).configSection(secretFile(t, oldSecret), nil))
	n.proxy.RecordJobFailure(upload.JobFailure{Job: "1", Server: "pacs", Cause: "the study was deleted"})
	if status := n.status(t.Context()); status.Status != diagnosis.Healthy {
		t.Errorf("a job that failed for a reason of its own: %+v", status)
	}
	n.proxy.RecordJobFailure(upload.JobFailure{Job: "2", Server: "pacs", CauseKind: upload.KindUnreadableResponse, Cause: "unreadable", Advice: "ask the operator"})
	if status := n.status(t.Context()); status.Status != diagnosis.Degraded || !strings.Contains(fmt.Sprint(status.Reasons), "unreadable; ask the operator") {
		t.Errorf("an unreadable response: %+v", status)
	}
	n.Data().ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/pacs/studies", strings.NewReader("a study")))
	if status := n.status(t.Context()); status.Status != diagnosis.Healthy {
		t.Errorf("after the next upload: %+v", status)
	}
}
