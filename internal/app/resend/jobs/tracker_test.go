package jobs

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/app/resend/archives"
	"orthanc-oauth/internal/app/resend/journal"
	"orthanc-oauth/internal/app/resend/orthanc"
	"orthanc-oauth/internal/app/resend/proof"
	"orthanc-oauth/internal/app/resend/runloop"
)

// oneJob is an Orthanc that has one job, or has forgotten it.
type oneJob struct {
	orthanc.API
	job *orthanc.Job
}

func (o *oneJob) Do(orthanc.Request) (orthanc.Response, error) {
	if o.job == nil {
		return orthanc.Response{}, orthanc.ErrNotFound
	}
	body, err := json.Marshal(o.job)
	return orthanc.Response{Body: body}, err
}

func newTracker(api orthanc.API) *Tracker {
	rt := runloop.NewRuntime(api, nil, "")
	servers := archives.NewRegistry(rt.Journal, false)
	servers.Set(time.Time{}, []archives.Server{{Name: "pacs"}})
	uploads := proof.NewLog()
	return NewTracker(rt, servers, NewTable(rt, uploads), uploads)
}

func TestTracker_HowAJobEnds(t *testing.T) {
	for _, c := range []struct {
		name string
		// A state is what polling finds, and "!" adds Orthanc's event of that state. A duration passes.
		events string
		want   End
	}{
		{"a success", "Pending Running Success !", EndSucceeded},
		{"a failure", "Running Failure !", EndFailed},
		{"a failure whose event is withheld", "Running Failure 59s", NotEnded},
		{"a failure whose event never comes", "Running Failure 61s", EndFailed},
		{"a job that has just disappeared", "Pending forgotten 1s", NotEnded},
		{"a job without a result", "Pending forgotten 2s", EndVanished},
		{"a late event", "Running Failure forgotten !", EndFailed},
		{"a cancel in the queue", "Pending cancel forgotten", EndCancelled},
		{"a cancel that Orthanc has denied", "Pending cancel 3s forgotten 2s", EndVanished},
		{"a stop", "Running stop", EndInterrupted},
		{"a stop during a pause", "Paused stop", EndPaused},
		{"a stop during a cancel", "Pending cancel stop", EndVanished},
	} {
		synctest.Test(t, func(t *testing.T) {
			api := &oneJob{}
			tracker := newTracker(api)
			var state orthanc.JobState
			for event := range strings.FieldsSeq(c.events) {
				var reported orthanc.JobState
				switch pause, err := time.ParseDuration(event); {
				case err == nil:
					time.Sleep(pause)
				case event == "!":
					reported = state
				case event == "forgotten":
					api.job = nil
				case event == "cancel":
					tracker.noteCancelRequestLocked("job")
				case event == "stop":
					tracker.jobs.EndAllAtStopLocked()
				default:
					state = orthanc.JobState(event)
					api.job = &orthanc.Job{Type: orthanc.StowJobType, State: state, CompletionTime: time.Now().UTC().Format(orthanc.TimeLayout)}
					api.job.Content.Server = "pacs"
				}
				tracker.RefreshJob("job", reported)
			}
			got := NotEnded
			if tracker.jobs.EndedCount() > 0 {
				got = tracker.jobs.FirstEnded().End()
			}
			if got != c.want {
				t.Errorf("%s: the end is %v, want %v", c.name, got, c.want)
			}
		})
	}
}

func TestTable_HowTheJobOfAnEarlierProcessEnds(t *testing.T) {
	for record, want := range map[string]End{
		`{"started": true}`:                         EndInterrupted,
		`{"paused": true}`:                          EndPaused,
		`{"cancelled": true}`:                       EndCancelled,
		`{"cancel_requested": true}`:                EndVanished,
		`{"missing_since": "2026-01-01T00:00:00Z"}`: EndVanished,
		`damaged`: NotEnded,
	} {
		table := newTracker(nil).jobs
		isRead := table.RestoreLocked([]string{journal.JobRecord, "job"}, []byte(record))
		if isRead != (want != NotEnded) || isRead && (table.FirstEnded().End() != want || !table.FirstEnded().IsRestored()) {
			t.Errorf("%s: read %v, with the jobs %+v", record, isRead, table.ended)
		}
	}
}

// zipJobs describes each job as one that creates a ZIP file, and counts the requests.
type zipJobs struct {
	orthanc.API
	reads int
}

func (z *zipJobs) Do(orthanc.Request) (orthanc.Response, error) {
	z.reads++
	return orthanc.Response{Body: []byte(`{"Type": "Archive", "State": "Running"}`)}, nil
}

func TestTracker_ReadsAJobOfAnotherTypeOnce(t *testing.T) {
	api := &zipJobs{}
	tracker := newTracker(api)
	for _, state := range []orthanc.JobState{orthanc.JobPending, orthanc.JobSucceeded} {
		tracker.HandleChange("zip", state)
		tracker.handleEvents(t.Context())
	}
	tracker.HandleChange("short", orthanc.JobPending)
	tracker.HandleChange("short", orthanc.JobSucceeded)
	tracker.handleEvents(t.Context())
	if api.reads != 2 || len(tracker.otherJobs) > 0 {
		t.Errorf("%d reads for two jobs, and %d jobs are remembered", api.reads, len(tracker.otherJobs))
	}
}
