package main

import (
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/domain/orthanc"
)

// resubmitCounter is an Orthanc that counts the requests to resubmit a job.
type resubmitCounter struct {
	*fakeOrthanc
	resubmits atomic.Int32
}

func (c *resubmitCounter) Do(request orthanc.Request) (orthanc.Response, error) {
	if request.Method == http.MethodPost && strings.HasSuffix(request.URI, "/resubmit") {
		c.resubmits.Add(1)
		return orthanc.Response{Body: []byte("{}")}, nil
	}
	return c.fakeOrthanc.Do(request)
}

// failureCounter stands in for the resend engine, and counts the failures that it is told of.
type failureCounter struct{ failures atomic.Int32 }

func (*failureCounter) IsConfigured(server string) bool { return server == "pacs" }

func (*failureCounter) ReadJob(string) {}

func (c *failureCounter) JobChanged(string, orthanc.JobState) { c.failures.Add(1) }

// earlyJobsFixture connects earlyJobs to a fake Orthanc, for use in virtual time.
type earlyJobsFixture struct {
	*earlyJobs
	passedOn *failureCounter
}

func newEarlyJobsFixture(t *testing.T, h orthancHost) earlyJobsFixture {
	log, passedOn := slog.New(slog.DiscardHandler), new(failureCounter)
	registrar := newServerRegistrar(h, log, config.Orthanc{DicomWebRoot: "/dicom-web/"}, desiredTestServers)
	f := earlyJobsFixture{newEarlyJobs(h, log, registrar, passedOn), passedOn}
	t.Cleanup(f.tasks.Cancel)
	return f
}

func (f earlyJobsFixture) reportFailure(id string) {
	if !f.TakeFailure(id) {
		f.passedOn.JobChanged(id, orthanc.JobFailed)
	}
}

func failedJob(kind string, code int, details string) string {
	return fmt.Sprintf(`{"Type": %q, "State": "Failure", "ErrorCode": %d, "Content": {"FunctionErrorDetails": %q}}`, kind, code, details)
}

func TestEarlyJobs_ResubmitsOnlyJobsThatMissedOurServer(t *testing.T) {
	early := failedJob(orthanc.StowJobType, 1, "Inexistent server: pacs")
	register := func(o *fakeOrthanc) { o.servers["pacs"] = desiredTestServers["pacs"] }
	for name, c := range map[string]struct {
		job       string
		after     time.Duration
		meanwhile func(*fakeOrthanc)
		want      int32
	}{
		"our server was missing": {early, 0, register, 1},
		"the server never comes": {early, 0, func(*fakeOrthanc) {}, 0},
		"long after the start":   {early, earlyWindow + time.Second, register, 0},
		"another server":         {failedJob(orthanc.StowJobType, 1, "Inexistent server: pacs2"), 0, register, 0},
		"another error":          {failedJob(orthanc.StowJobType, 1, "HTTP status code 502"), 0, register, 0},
		"a retrieval":            {failedJob("DicomWebWadoRetrieveClient", 1, "Inexistent server: pacs"), 0, register, 0},
		"cancelled":              {failedJob(orthanc.StowJobType, orthanc.ErrorCodeCancelled, "Inexistent server: pacs"), 0, register, 0},
		"cancelled during a wait": {early, 0, func(o *fakeOrthanc) {
			register(o)
			o.jobByID["j"] = failedJob(orthanc.StowJobType, orthanc.ErrorCodeCancelled, "")
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := &resubmitCounter{fakeOrthanc: newFakeOrthanc()}
				o.jobByID["j"] = c.job
				p := newEarlyJobsFixture(t, o)
				p.StartFinished()
				time.Sleep(c.after)
				p.reportFailure("j")
				time.Sleep(time.Second)
				if o.resubmits.Load() != 0 {
					t.Error("the job was resubmitted before its server existed")
				}
				o.update(c.meanwhile)
				time.Sleep(2 * earlyWindow)
				if got, passedOn := o.resubmits.Load(), int(p.passedOn.failures.Load()); got != c.want || passedOn != 1-int(c.want) {
					t.Errorf("%d resubmits, want %d; %d failures were passed on", got, c.want, passedOn)
				}
			})
		})
	}
}

func TestEarlyJobs_ResubmitsEachJobOnceAndNotWithoutLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &resubmitCounter{fakeOrthanc: newFakeOrthanc()}
		o.servers["pacs"] = desiredTestServers["pacs"]
		p := newEarlyJobsFixture(t, o)
		const jobs = maxEarlyJobs + 10
		for i := range jobs {
			id := fmt.Sprint(i)
			o.update(func(o *fakeOrthanc) { o.jobByID[id] = failedJob(orthanc.StowJobType, 1, "Inexistent server: pacs") })
			p.reportFailure(id)
			p.reportFailure(id)
		}
		synctest.Wait()
		if got, passedOn := o.resubmits.Load(), int(p.passedOn.failures.Load()); got != maxEarlyJobs || passedOn != 2*jobs-maxEarlyJobs {
			t.Errorf("%d resubmits, and %d failures were passed on", got, passedOn)
		}
	})
}
