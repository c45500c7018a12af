package jobs

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/app/dicomweb"
	"orthanc-oauth/internal/app/resend/archives"
	"orthanc-oauth/internal/app/resend/journal"
	"orthanc-oauth/internal/app/resend/orthanc"
	"orthanc-oauth/internal/app/resend/proof"
	"orthanc-oauth/internal/app/resend/runloop"
	"orthanc-oauth/internal/app/resend/upload"
)

var pacs = archives.NewDestination("pacs", "https://pacs.example")

// oneJob is an Orthanc that has one job, or has forgotten it.
type oneJob struct {
	job        *orthanc.Job
	properties map[int]string
}

func (o *oneJob) Do(orthanc.Request) (orthanc.Response, error) {
	if o.job == nil {
		return orthanc.Response{}, orthanc.ErrNotFound
	}
	body, err := json.Marshal(o.job)
	return orthanc.Response{Body: body}, err
}

func (o *oneJob) GlobalProperty(id int) (string, error) { return o.properties[id], nil }

func (o *oneJob) SetGlobalProperty(id int, text string) error {
	o.properties[id] = text
	return nil
}

func newTracker(api orthanc.API) *Tracker {
	rt := runloop.NewRuntime(api, nil, "")
	rt.SetCapabilitiesLocked(orthanc.Capabilities{TracksFailedJobs: true, TracksQueuedJobs: true})
	servers := archives.NewRegistry(rt.Journal, false)
	servers.Set(time.Time{}, []archives.Server{{Name: pacs.Server, URL: pacs.URL}})
	uploads := proof.NewLog()
	return NewTracker(rt, servers, NewTable(rt, uploads), uploads)
}

// history follows one job, which sends the image a.1.
type history struct {
	*Tracker
	t     *testing.T
	api   *oneJob
	state orthanc.JobState
}

var actions = map[string]func(*history){
	"!":         func(h *history) { h.RefreshJob("job", h.state) }, // Orthanc sends the event of the last state.
	"forgotten": func(h *history) { h.api.job = nil },
	"cancel":    func(h *history) { h.noteCancelRequestLocked("job") },
	"stop":      func(h *history) { h.jobs.EndAllAtStopLocked() },
	"prune":     func(h *history) { _ = h.jobs.PruneUploads(h.t.Context()) },
	"forwarded": func(h *history) { h.jobs.AttachOrderLocked(&Submission{}, nil, "job", pacs, []string{"a.1"}) },
	"cancelled": func(h *history) {
		h.setState(orthanc.JobFailed)
		h.api.job.ErrorCode = orthanc.ErrorCodeCancelled
	},
	"cancelQueue": func(h *history) {
		h.rt.MarkStoppingLocked()
		h.PollOpenJobs(h.t.Context(), true)
	},
	"settle": func(h *history) {
		j := h.jobs.FirstEnded()
		h.jobs.ReleaseLocked(j)
		h.jobs.DequeueEnded(j, false)
	},
	"upload": func(h *history) {
		image := dicomweb.Image{ID: "a.1"}
		result := upload.Result{Images: map[dicomweb.Image]upload.Outcome{image: upload.OutcomeStored}}
		h.uploads.Begin(pacs, upload.Request{First: image}, time.Time{}).Record(result, "", archives.UploadTiming{})
	},
}

// play runs events in virtual time, and then calls check. An event is one of the actions, a duration
// that passes, or a new state of the job. The tracker polls after each event.
func play(t *testing.T, events string, check func(*testing.T, *history)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		api := &oneJob{properties: map[int]string{}}
		h := &history{Tracker: newTracker(api), t: t, api: api}
		for event := range strings.FieldsSeq(events) {
			switch pause, err := time.ParseDuration(event); {
			case err == nil:
				time.Sleep(pause)
			case actions[event] != nil:
				actions[event](h)
			default:
				h.setState(orthanc.JobState(event))
			}
			h.RefreshJob("job", "")
		}
		check(t, h)
	})
}

func (h *history) setState(state orthanc.JobState) {
	h.state = state
	h.api.job = &orthanc.Job{Type: orthanc.StowJobType, State: state, CompletionTime: time.Now().UTC().Format(orthanc.TimeLayout)}
	h.api.job.Content.Server = pacs.Server
	h.api.job.Content.Resources.Instances = []string{"a.1"}
}

// restart returns the table of a new process that has read the journal of this one.
func (h *history) restart() *Table {
	if err := h.rt.Journal.Flush(false); err != nil {
		h.t.Fatal(err)
	}
	next := newTracker(nil).jobs
	slots, _ := journal.ReadSlots(h.api)
	for _, slot := range slots {
		records, _, _ := slot.ReadRecords()
		for key, value := range records {
			next.RestoreLocked(strings.Split(key, "/"), value)
		}
	}
	return next
}

// lastEnd returns the end of the newest job that waits to be settled.
func lastEnd(table *Table) End {
	if len(table.ended) == 0 {
		return NotEnded
	}
	return table.ended[len(table.ended)-1].End()
}
