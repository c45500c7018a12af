package proof

import (
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/upload"
)

// A job that takes another job's upload leaves that job without its proof, or inherits its failure.
func TestGather_FindsTheUploadsOfTheJob(t *testing.T) {
	for _, test := range []struct {
		name       string
		given      situation
		candidates string
		isCertain  bool
	}{
		{"a failed job has made the failed upload", situation{job: job(failed), uploads: []sent{{images: "a b"}, {images: "a:failed"}}}, "2", true},
		{"a successful job has not", situation{job: job(succeeded), uploads: []sent{{images: "a:failed"}, {images: "a"}}}, "2", true},
		{
			"unless it was resubmitted",
			situation{job: job(succeeded), uploads: []sent{{images: "a:failed"}, {images: "b:failed", resumes: "1"}, {images: "a"}}},
			"1 3", false,
		},
		{"a successful job has made the complete upload", situation{job: job(succeeded), uploads: []sent{{images: "a"}, {images: "a b"}}}, "2", true},
		{"the oldest of two complete uploads", situation{job: job(succeeded), uploads: []sent{{images: "a b"}, {images: "a b"}}}, "1", true},
		{
			"a complete upload rather than a resumed one",
			situation{job: job(succeeded), uploads: []sent{{images: "a"}, {images: "a", resumes: "1"}, {images: "a b"}}},
			"3", true,
		},
		{"two partial uploads", situation{job: job(succeeded), uploads: []sent{{images: "a"}, {images: "b"}}}, "1 2", false},
		{
			"complete uploads for two tenants",
			situation{job: job(succeeded), uploads: []sent{{images: "a b", headers: "x"}, {images: "a b", headers: "y"}}},
			"1 2", false,
		},
		{"another tenant's partial upload", situation{job: job(succeeded), uploads: []sent{{images: "a", headers: "x"}, {images: "a b"}}}, "2", true},
		{
			"another tenant's resumed upload",
			situation{job: job(succeeded), uploads: []sent{{images: "a:failed", headers: "x"}, {images: "b", resumes: "1"}, {images: "a b"}}},
			"1 3", false,
		},
		{
			"an upload that outlasts the job",
			situation{job: job(failed), uploads: []sent{{images: "a", isRunning: true}, {images: "a:failed"}}, settledAfter: JobEndDelay},
			"2", true,
		},
		{
			"the upload of a paused job may still run",
			situation{job: job(paused), uploads: []sent{{images: "a", isRunning: true}, {images: "a b"}}, settledAfter: JobEndDelay},
			"1", true,
		},
		{
			"its resumed upload may too",
			situation{job: job(paused), uploads: []sent{{images: "a:failed"}, {images: "a", isRunning: true}}, settledAfter: JobEndDelay},
			"1 2", false,
		},
		{
			"a running upload with an uncertain id",
			situation{job: job(paused), uploads: []sent{{images: "a?", isRunning: true}, {images: "c?", isRunning: true}}},
			"1", true,
		},
		{"an upload with further images", situation{job: job(succeeded), uploads: []sent{{images: "a b c"}}}, "", false},
		{"an unreadable upload ends with the job", situation{job: job(failed), uploads: []sent{{images: "?:failed"}}}, "1", false},
		{"it ended long before", situation{job: job(failed), uploads: []sent{{images: "?:failed"}}, endsAfter: JobEndDelay}, "", false},
		{"it says nothing about a paused job", situation{job: job(paused), uploads: []sent{{images: "?:failed"}}}, "", false},
		{
			"it has been resumed",
			situation{job: job(failed), uploads: []sent{{images: "?:failed"}, {images: "?", resumes: "1", isRunning: true}}},
			"", false,
		},
		{"an upload with another UID ends with the job", situation{job: job(failed), uploads: []sent{{images: "c?:failed"}}}, "", false},
		{
			"unknown content: any upload that ends with the job",
			situation{job: job(withUnknownContent, failed), uploads: []sent{{images: "c:failed", to: otherArchive}}},
			"1", false,
		},
		{
			"unknown content: not an earlier one",
			situation{job: job(withUnknownContent, failed), uploads: []sent{{images: "c:failed"}}, endsAfter: JobEndDelay},
			"", false,
		},
		{
			"unknown content: not that of a known job",
			situation{job: job(withUnknownContent, failed), uploads: []sent{{images: "c:failed"}}, ofOtherJobs: "c"},
			"", false,
		},
		{
			"unknown content: not an earlier guess",
			situation{job: job(withUnknownContent, failed), uploads: []sent{{images: "c:failed", isRemembered: true}}},
			"", false,
		},
	} {
		test.given.play(t, test.name, func(t *testing.T, p *playedSituation) {
			evidence := p.gather()
			var names []string
			for _, uploads := range evidence.candidates {
				names = append(names, uploads.boundary)
			}
			wantList(t, "the candidates", names, test.candidates)
			if got := evidence.Only() != nil; got != test.isCertain {
				t.Errorf("the upload is certain: %t", got)
			}
		})
	}
}

// A job that is judged too early is sent again, and one that waits forever is never sent again.
func TestGather_WaitsBrieflyForTheResultOfAnUpload(t *testing.T) {
	for _, test := range []struct {
		name  string
		given situation
		waits bool
	}{
		{"the result is there", situation{job: job(succeeded), uploads: []sent{{images: "a b"}}}, false},
		{"the job has just failed", situation{job: job(failed), uploads: []sent{{images: "a", isRunning: true}}}, true},
		{"it failed a while ago", situation{job: job(failed), uploads: []sent{{images: "a", isRunning: true}}, settledAfter: JobEndDelay}, false},
		{"it succeeded a while ago", situation{job: job(succeeded), uploads: []sent{{images: "a", isRunning: true}}, settledAfter: JobEndDelay}, true},
		{
			"another upload explains the success",
			situation{job: job(succeeded), uploads: []sent{{images: "a", isRunning: true}, {images: "a b"}}, settledAfter: JobEndDelay},
			false,
		},
		{"the result never comes", situation{job: job(succeeded), uploads: []sent{{images: "a", isRunning: true}}, settledAfter: lateResultTimeout}, false},
	} {
		test.given.play(t, test.name, func(t *testing.T, p *playedSituation) {
			if got := p.gather().IsIncomplete(); got != test.waits {
				t.Errorf("the job waits: %t", got)
			}
		})
	}
}

// The images of a failed job are sent again, and those of a cancelled job must not be.
func TestGather_TellsAFailedJobFromACancelledOne(t *testing.T) {
	for _, test := range []struct {
		name      string
		given     situation
		hasFailed bool
	}{
		{"its upload has failed", situation{job: job(vanished), uploads: []sent{{images: "a:failed"}}}, true},
		{"no upload", situation{job: job(vanished)}, false},
		{"its upload was stored", situation{job: job(vanished), uploads: []sent{{images: "a"}}}, false},
		{
			"it has continued after the failure",
			situation{job: job(vanished), uploads: []sent{{images: "a:failed"}, {images: "b", resumes: "1", isRunning: true}}},
			false,
		},
		{"it was paused", situation{job: job(paused), uploads: []sent{{images: "a:failed"}}}, false},
	} {
		test.given.play(t, test.name, func(t *testing.T, p *playedSituation) {
			if got := p.gather().RevealsFailure(); got != test.hasFailed {
				t.Errorf("the job has failed: %t", got)
			}
		})
	}
}

func TestGuess_AttributesEachUploadToOneJob(t *testing.T) {
	for _, test := range []struct {
		name     string
		given    situation
		requests string // The job is blamed for these requests.
		left     int    // So many uploads remain for the next job.
	}{
		{"one upload", situation{job: job(withUnknownContent, failed), uploads: []sent{{images: "a:failed"}}}, "1", 0},
		{"two uploads", situation{job: job(withUnknownContent, failed), uploads: []sent{{images: "a:failed"}, {images: "c:failed"}}}, "", 1},
	} {
		test.given.play(t, test.name, func(t *testing.T, p *playedSituation) {
			evidence := p.gather()
			if got := evidence.Guess().boundary; got != "1" {
				t.Errorf("the job gets upload %s, want the first", got)
			}
			wantList(t, "the failed requests", evidence.FailedRequests(), test.requests)
			if got := p.gather().CandidateCount(); got != test.left {
				t.Errorf("%d uploads are left, want %d", got, test.left)
			}
		})
	}
}

// Later uploads of a job skip the images of the first failure, so only that one explains their loss.
func TestEvidence_KeepsTheFirstFailureOfAJob(t *testing.T) {
	log := NewLog()
	storedAt := time.Now()
	var uploads *Uploads
	for i, reason := range []string{"the Url has changed", "timeout"} {
		uploads = log.Begin(pacs, upload.Request{}, storedAt)
		uploads.Admit(reason == "the Url has changed")
		if !uploads.IsActive() {
			t.Error("a running upload is not active")
		}
		uploads.Record(upload.Result{Failed: true, Cause: cause.Text(reason)}, "", archives.UploadTiming{WasSending: i == 0})
	}
	evidence := log.Gather(Job{To: pacs, Marked: uploads, Failed: true}, nil, false, nil)
	if failure := evidence.Failure(); failure == nil || failure.Cause.Text != "the Url has changed" || !uploads.IsForbidden() {
		t.Errorf("the failure is %+v, forbidden: %t", failure, uploads.IsForbidden())
	}
	if !uploads.FailureTiming().WasSending {
		t.Error("the schedule cannot learn that the upload was cut off, and would repeat it at the same size")
	}
	if !evidence.HadStoredAfter(storedAt.Add(-time.Second)) || evidence.HadStoredAfter(storedAt) {
		t.Error("the evidence does not say when the archive had last stored an image")
	}
}
