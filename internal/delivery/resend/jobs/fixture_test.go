package jobs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/delivery/resend/proof"
	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
)

var pacs = archives.NewDestination("pacs", "https://pacs.example")

func newTracker(api orthanc.API) *Tracker {
	rt := runloop.NewRuntime(api, nil, "")
	rt.SetCapabilitiesLocked(orthanc.Capabilities{TracksFailedJobs: true, TracksQueuedJobs: true})
	servers := archives.NewRegistry(rt.Journal, false)
	servers.Set(time.Time{}, []archives.Server{{Name: pacs.Server, URL: pacs.URL}})
	uploads := proof.NewLog()
	return NewTracker(rt, servers, NewTable(rt, uploads), uploads)
}

// history follows the job "job", which sends the image a.1 of the study a.
type history struct {
	*Tracker
	t      *testing.T
	api    *fakeOrthanc
	state  orthanc.JobState
	server string // Orthanc does not show the content of the job while this is empty.

	submission Submission
	upload     *proof.Uploads  // It belongs to the upload that has begun last.
	wanted     context.Context // It ends when the proxy must not repeat that upload.
}

var image = dicomweb.Image{ID: "a.1"}

// orthancActions run with the mutex of the fake Orthanc.
var orthancActions = map[string]func(*history){
	"Pending": func(h *history) { h.setState(orthanc.JobPending) },
	"Running": func(h *history) { h.setState(orthanc.JobRunning) },
	"Paused":  func(h *history) { h.setState(orthanc.JobPaused) },
	"Success": func(h *history) { h.setState(orthanc.JobSucceeded) },
	"Failure": func(h *history) { h.setState(orthanc.JobFailed) },
	"cancelled": func(h *history) {
		h.setState(orthanc.JobFailed)
		h.api.jobs["job"].ErrorCode = orthanc.ErrorCodeCancelled
	},
	"forgotten": func(h *history) { delete(h.api.jobs, "job") },
	"stepping":  func(h *history) { h.api.steppingSince = time.Now() },
	"halted":    func(h *history) { h.api.steppingSince = time.Time{} },
	"broken":    func(h *history) { h.api.isBroken = true },
	"slow":      func(h *history) { h.api.latency = sweepBudget }, // A sweep then reads only one job.

	// These apply from the next state on.
	"hidden":    func(h *history) { h.server = "" },
	"shown":     func(h *history) { h.server = pacs.Server },
	"elsewhere": func(h *history) { h.server = "without-oauth" },
}

// lockedActions run with the engine's mutex.
var lockedActions = map[string]func(*history){
	"dicomweb1.7":  func(h *history) { h.rt.SetCapabilitiesLocked(orthanc.Capabilities{}) },
	"dicomweb1.20": func(h *history) { h.rt.SetCapabilitiesLocked(orthanc.Capabilities{TracksFailedJobs: true}) },
	"cancel":       func(h *history) { h.noteCancelRequestLocked("job") },
	"stop":         func(h *history) { h.jobs.EndAllAtStopLocked() },
	"forwarded":    func(h *history) { h.jobs.AttachOrderLocked(&h.submission, "order", "job", pacs, []string{image.ID}) },
	"resent":       func(h *history) { h.jobs.AttachResendLocked(&h.submission, "batch", "job", pacs, []string{image.ID}) },
	"matched":      func(h *history) { h.jobs.RecentLocked("job").SetUploads(h.upload) },
	"uploadBegins": (*history).beginUpload,
	"uploadFails": func(h *history) {
		h.servers.RecordResult(pacs, upload.Result{Failed: true}, archives.UploadTiming{}, time.Now())
		h.NoteFailedUploadLocked()
	},
	"upload": func(h *history) {
		h.beginUpload()
		result := upload.Result{Images: map[dicomweb.Image]upload.Outcome{image: upload.OutcomeStored}}
		h.upload.Record(result, "", archives.UploadTiming{})
	},
}

// actions run without a mutex.
var actions = map[string]func(*history){
	"track":         func(h *history) { h.rt.Tasks.Go("track", h.TrackJobs) },
	"event":         func(h *history) { h.HandleChange("job", h.state) }, // Orthanc sends the event of the last state.
	"!":             func(h *history) { h.RefreshJob("job", h.state) },   // The tracker handles that event.
	"request":       func(h *history) { h.HandleRequest("job", false) },
	"cancelRequest": func(h *history) { h.HandleRequest("job", true) },
	"await":         func(h *history) { h.AwaitDiscovery(pacs.Hash) },
	"pollRunning":   func(h *history) { h.PollRunningJobs(h.t.Context()) },
	"beginStop":     func(h *history) { h.BeginStop(h.t.Context()) },
	"discover":      func(h *history) { h.DiscoverJobs(h.t.Context(), map[string]bool{}) },
	"prune":         func(h *history) { _ = h.jobs.PruneUploads(h.t.Context()) },
	"othersPaused":  func(h *history) { h.addOtherJobs(5, orthanc.JobPaused) },
	"othersQueued":  func(h *history) { h.addOtherJobs(5, orthanc.JobPending) },
	"resendQueued": func(h *history) {
		h.addOtherJobs(1, orthanc.JobPending)
		h.rt.WithLock(func() { h.jobs.AttachResendLocked(&h.submission, "batch", "otherPending0", pacs, nil) })
	},
	"cancelQueue": func(h *history) {
		h.rt.WithLock(h.rt.MarkStoppingLocked)
		h.PollOpenJobs(h.t.Context(), true)
	},
	"settle": func(h *history) {
		j := h.jobs.FirstEnded()
		h.rt.WithLock(func() { h.jobs.ReleaseLocked(j) })
		h.jobs.DequeueEnded(j, false)
	},
}

// play is like playUnpolled, but has the tracker read the job after each event.
func play(t *testing.T, events string, check func(*testing.T, *history)) {
	t.Helper()
	playUnpolled(t, "", func(t *testing.T, h *history) {
		for event := range strings.FieldsSeq(events) {
			h.apply(event)
			h.RefreshJob("job", "")
			synctest.Wait()
		}
		check(t, h)
	})
}

// playUnpolled runs events in virtual time, and then calls check. The tracker's goroutine runs only
// after the event "track".
func playUnpolled(t *testing.T, events string, check func(*testing.T, *history)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		api := newFakeOrthanc()
		h := &history{Tracker: newTracker(api), t: t, api: api, server: pacs.Server, submission: NewSubmission(pacs.Hash, "a", 0)}
		defer h.rt.Tasks.Close(t.Context())
		h.apply(events)
		check(t, h)
	})
}

// apply runs events, each of which is an action or a duration that passes.
func (h *history) apply(events string) {
	for event := range strings.FieldsSeq(events) {
		switch pause, err := time.ParseDuration(event); {
		case err == nil:
			time.Sleep(pause)
		case orthancActions[event] != nil:
			h.api.withLock(func() { orthancActions[event](h) })
		case lockedActions[event] != nil:
			h.rt.WithLock(func() { lockedActions[event](h) })
		case actions[event] != nil:
			actions[event](h)
		default:
			h.t.Fatalf("unknown event %q", event)
		}
		synctest.Wait()
	}
}

func (h *history) setState(state orthanc.JobState) {
	h.state = state
	h.api.jobs["job"] = newStatus(state, h.server, "a")
}

// newStatus describes a job that names a study and also its only image, which Orthanc then lists twice.
func newStatus(state orthanc.JobState, server, study string) *orthanc.Job {
	status := &orthanc.Job{Type: orthanc.StowJobType, State: state}
	if status.HasEnded() {
		status.CompletionTime = time.Now().UTC().Format(orthanc.TimeLayout + ".000000")
	}
	if server != "" {
		status.Content.Server = server
		status.Content.Resources.Studies = []string{study}
		status.Content.Resources.Instances = []string{study + ".1", study + ".1"}
	}
	return status
}

// addOtherJobs reports jobs that send other studies.
func (h *history) addOtherJobs(count int, state orthanc.JobState) {
	for i := range count {
		id := fmt.Sprint("other", state, i)
		h.api.withLock(func() { h.api.jobs[id] = newStatus(state, pacs.Server, id) })
		h.RefreshJob(id, state)
	}
}

func (h *history) beginUpload() {
	h.upload = h.uploads.Begin(pacs, upload.Request{First: image}, time.Time{})
	h.wanted = h.upload.Admit(false)
	h.NoteUploadLocked()
}

// job returns a copy of the job, which is empty if the tracker does not know it.
func (h *history) job() *Job {
	h.rt.Lock()
	defer h.rt.Unlock()
	return new(*cmp.Or(h.jobs.OpenLocked("job"), h.jobs.RecentLocked("job"), &Job{}))
}

// ending is a history after which the job must have a certain end.
type ending struct {
	name, events string
	want         End
}

// checkEndings also requires that the image of a job that has ended is known, because it could not be
// sent again otherwise.
func checkEndings(t *testing.T, endings []ending) {
	t.Helper()
	for _, c := range endings {
		playUnpolled(t, c.events, func(t *testing.T, h *history) {
			j := h.job()
			if j.End() != c.want {
				t.Errorf("%s: the end is %v, want %v", c.name, j.End(), c.want)
			}
			if c.want != NotEnded && !hasContent(j) {
				t.Errorf("%s: the job is %+v", c.name, j.details)
			}
		})
	}
}

func hasContent(j *Job) bool {
	return j.To() == pacs && slices.Equal(j.Instances(), []string{image.ID}) && slices.Equal(j.Studies(), []string{"a"})
}

// checkEach plays each history, and compares what it observes afterwards.
func checkEach[T comparable](t *testing.T, observe func(*history) T, histories map[string]T) {
	t.Helper()
	for events, want := range histories {
		playUnpolled(t, events, func(t *testing.T, h *history) {
			if got := observe(h); got != want {
				t.Errorf("after %q: got %+v, want %+v", events, got, want)
			}
		})
	}
}

// restart returns the table of a new process that has read the journal of this one.
func (h *history) restart() *Table {
	if err := h.rt.Journal.Flush(false); err != nil {
		h.t.Fatal(err)
	}
	return h.restartWithoutFlush()
}

func (h *history) restartWithoutFlush() *Table {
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
