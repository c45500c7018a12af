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
	"orthanc-oauth/internal/util/taskgroup"
)

// resubmitCounter is an Orthanc that counts the requests to resubmit a job.
type resubmitCounter struct {
	*fakeOrthanc
	resubmits atomic.Int32
}

func (c *resubmitCounter) Call(method, uri string, body []byte) ([]byte, error) {
	if method == http.MethodPost && strings.HasSuffix(uri, "/resubmit") {
		c.resubmits.Add(1)
		return []byte("{}"), nil
	}
	return c.fakeOrthanc.Call(method, uri, body)
}

// pluginForJobs returns the parts of a plugin that deal with jobs, for use in virtual time.
func pluginForJobs(t *testing.T, h orthancHost) *plugin {
	log := slog.New(slog.DiscardHandler)
	p := &plugin{host: h, log: log, tasks: taskgroup.New(log), unsent: newUnsent(h, log)}
	p.unsent.ourServers = func() []string { return []string{"pacs"} }
	p.registrar = newServerRegistrar(h, log, config.Orthanc{DicomWebRoot: "/dicom-web/"}, desiredTestServers)
	p.earlyJobs = newEarlyJobs(h, log, p.registrar, p.unsent)
	t.Cleanup(p.earlyJobs.tasks.Cancel)
	return p
}

func failedJob(kind string, code int, details string) string {
	return fmt.Sprintf(`{"Type": %q, "State": "Failure", "ErrorCode": %d, "Content": {"FunctionErrorDetails": %q}}`, kind, code, details)
}

func TestEarlyJobs_ResubmitsOnlyJobsThatMissedOurServer(t *testing.T) {
	early := failedJob(stowJob, 1, "Inexistent server: pacs")
	register := func(o *fakeOrthanc) { o.servers["pacs"] = desiredTestServers["pacs"] }
	for name, c := range map[string]struct {
		job       string
		after     time.Duration
		meanwhile func(*fakeOrthanc)
		want      int32
	}{
		"our server was missing":  {early, 0, register, 1},
		"the server never comes":  {early, 0, func(*fakeOrthanc) {}, 0},
		"long after the start":    {early, earlyWindow + time.Second, register, 0},
		"another server":          {failedJob(stowJob, 1, "Inexistent server: pacs2"), 0, register, 0},
		"another error":           {failedJob(stowJob, 1, "HTTP status code 502"), 0, register, 0},
		"a retrieval":             {failedJob("DicomWebWadoRetrieveClient", 1, "Inexistent server: pacs"), 0, register, 0},
		"cancelled":               {failedJob(stowJob, cancelled, "Inexistent server: pacs"), 0, register, 0},
		"cancelled during a wait": {early, 0, func(o *fakeOrthanc) { register(o); o.jobByID["j"] = failedJob(stowJob, cancelled, "") }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := &resubmitCounter{fakeOrthanc: newFakeOrthanc()}
				o.jobByID["j"] = c.job
				p := pluginForJobs(t, o)
				p.earlyJobs.StartFinished()
				time.Sleep(c.after)
				p.JobChanged("j", failure)
				time.Sleep(time.Second)
				if o.resubmits.Load() != 0 {
					t.Error("the job was resubmitted before its server existed")
				}
				o.update(c.meanwhile)
				time.Sleep(2 * earlyWindow)
				if got, passedOn := o.resubmits.Load(), len(p.unsent.events); got != c.want || passedOn != 1-int(c.want) {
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
		p := pluginForJobs(t, o)
		const jobs = maxEarlyJobs + 10
		for i := range jobs {
			id := fmt.Sprint(i)
			o.update(func(o *fakeOrthanc) { o.jobByID[id] = failedJob(stowJob, 1, "Inexistent server: pacs") })
			p.JobChanged(id, failure)
			p.JobChanged(id, failure)
		}
		synctest.Wait()
		if got, passedOn := o.resubmits.Load(), len(p.unsent.events); got != maxEarlyJobs || passedOn != 2*jobs-maxEarlyJobs {
			t.Errorf("%d resubmits, and %d failures were passed on", got, passedOn)
		}
	})
}
