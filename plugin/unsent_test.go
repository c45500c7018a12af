package main

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// stow is a job as Orthanc 1.13 with version 1.24 of its DICOMweb plugin tells it.
func stow(state, server string, studies ...string) string {
	return fmt.Sprintf(`{"Type": "DicomWebStowClient", "State": %q, "Content": {"Server": %q, "Resources": {"Instances": ["an instance"], "Studies": ["%s"]}}}`,
		state, server, strings.Join(studies, `", "`))
}

// eventOf is what Orthanc tells of a job in that state.
func eventOf(job string) string {
	for _, end := range []string{success, failure} {
		if strings.Contains(job, `"State": "`+end) {
			return end
		}
	}
	return pending
}

// unsentOf follows the jobs to two servers. One of them refuses all images.
func unsentOf(o *fakeOrthanc) *unsent {
	u := newUnsent(o, newLogger(o, slog.LevelInfo))
	u.uri, u.final = "/dicom-web/servers", func(server string, _ time.Time) bool { return server == "picky" }
	u.ourServers = func() (names []string) {
		o.update(func(o *fakeOrthanc) {
			names = slices.DeleteFunc([]string{"pacs", "picky"}, func(name string) bool { return name == o.removedServer })
		})
		return names
	}
	return u
}

// orthancSends is an Orthanc whose jobs are followed. Do tells of a job.
func orthancSends(o *fakeOrthanc) (u *unsent, do func(id, job string)) {
	u = unsentOf(o)
	u.keep()
	return u, func(id, job string) {
		o.update(func(o *fakeOrthanc) { o.jobByID[id] = job })
		u.look(event{id, eventOf(job)})
		u.keep()
	}
}

func TestUnsent_IsWhatFailedAndDidNotArriveSince(t *testing.T) {
	o := newFakeOrthanc()
	u, do := orthancSends(o)
	do("1", stow("Running", "pacs", "a"))
	do("2", stow("Running", "pacs", "b", "c"))
	do("3", stow("Running", "own", "d"))
	if n := len(u.Waiting()); n != 0 {
		t.Errorf("%d have failed while they are under way", n)
	}
	do("1", stow("Success", "pacs", "a"))
	do("2", stow("Failure", "pacs", "b", "c"))
	do("3", stow("Failure", "own", "d"))
	do("4", stow("Failure", "pacs", "e")) // an older plugin tells only now what it was to send
	do("5", stow("Success", "pacs", "b")) // by hand
	u.look(event{id: "unknown"})
	if n := len(u.Waiting()); n != 2 {
		t.Errorf("%d wait, want 2", n)
	}
	o.update(func(o *fakeOrthanc) { o.deletedResource = "e" })
	if n, err := u.Resend("pacs", ""); n != 1 || err != nil || !slices.Equal(o.sent, []string{"/dicom-web/servers/pacs/stow c"}) {
		t.Errorf("%d, %v, %q", n, err, o.sent)
	}
	if n, err := u.Resend("", ""); n != 0 || err != nil || len(u.Waiting()) != 0 {
		t.Errorf("sent again while it is under way: %d, %v", n, err)
	}
	do("again-1", `{"Type": "DicomWebStowClient", "State": "Success", "Content": {"Server": "pacs"}}`) // before 1.23
	if len(u.list) != 0 {
		t.Errorf("%+v", u.list)
	}
}

// Orthanc tells of jobs from the thread that also starts its routing scripts.
func TestUnsent_HoldsUpNobodyWhileOrthancSends(t *testing.T) {
	for state, waiting := range map[string]int{"Success": 0, "Failure": 1} {
		o := newFakeOrthanc()
		u, do := orthancSends(o)
		do("1", stow("Failure", "pacs", "a", "deleted"))
		o.deletedResource = "deleted"
		o.onSubmit = func(id string) {
			over := make(chan struct{})
			go func() {
				u.Job(id, pending)
				u.Waiting()
				do(id, stow(state, "pacs", "a"))
				close(over)
			}()
			select {
			case <-over:
			case <-time.After(10 * time.Second):
				t.Error("waits for Orthanc, which waits for it")
			}
		}
		if n, err := u.Resend("", ""); n != 1 || err != nil || len(u.Waiting()) != waiting || len(u.list) != waiting {
			t.Errorf("%s before Orthanc answered: %d, %v, %+v", state, n, err, u.list)
		}
	}
}

// With a JobsHistorySize of 0 Orthanc forgets a job before it tells of its end.
func TestUnsent_BelievesTheEventOfAJobThatIsGone(t *testing.T) {
	for end, waiting := range map[string]int{success: 0, failure: 1} {
		o := newFakeOrthanc()
		u, do := orthancSends(o)
		do("1", stow("Running", "pacs", "a"))
		o.update(func(o *fakeOrthanc) { clear(o.jobByID) })
		if u.look(event{"1", end}); len(u.Waiting()) != waiting || len(u.list) != waiting {
			t.Errorf("%s: %+v", end, u.list)
		}
	}
}

func TestUnsent_OutlivesARestart(t *testing.T) {
	o := newFakeOrthanc()
	_, do := orthancSends(o)
	do("1", stow("Running", "pacs", "a"))
	do("2", stow("Failure", "pacs", "b"))
	o.update(func(o *fakeOrthanc) { o.jobByID = map[string]string{} }) // Orthanc forgets its jobs
	u, _ := orthancSends(o)
	if n, err := u.Resend("", "2"); n != 1 || err != nil || !slices.Equal(u.Waiting(), []string{"1"}) {
		t.Errorf("one job: %d, %v, %q", n, err, o.sent)
	}
	if n, err := u.Resend("", ""); n != 1 || err != nil || len(o.sent) != 2 {
		t.Errorf("%d, %v, %q", n, err, o.sent)
	}
}

// Jobs that wait when Orthanc ends never begin, and what has arrived by then is not sent again.
// What its end has cut is no fault of the images, and what is in its history is no news.
func TestUnsent_EndsWithOrthanc(t *testing.T) {
	o := newFakeOrthanc()
	u, do := orthancSends(o)
	do("1", stow("Running", "picky", "a"))
	do("2", stow("Running", "picky", "b"))
	past := func(job string) string { return strings.Replace(job, "{", `{"CompletionTime": "20200101T000000", `, 1) }
	o.update(func(o *fakeOrthanc) {
		o.jobs = `["1", "2", "3", "old", "sent"]`
		o.jobByID["3"] = stow("Pending", "picky", "c") // not told of
		o.jobByID["old"], o.jobByID["sent"] = past(stow("Failure", "pacs", "d")), past(stow("Success", "picky", "c"))
	})
	u.ending.Store(time.Now().Add(-time.Second).UnixNano())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		u.End(t.Context())
	}()
	eventually(t, func() error {
		o.mu.Lock()
		defer o.mu.Unlock()
		if !slices.Contains(o.sent, "/jobs/3/cancel ") {
			return fmt.Errorf("told %q", o.sent)
		}
		return nil
	})
	select {
	case <-ended:
		t.Error("does not wait for the jobs that run")
	default:
	}
	o.update(func(o *fakeOrthanc) {
		o.jobByID["1"], o.jobByID["3"] = stow("Success", "picky", "a"), stow("Failure", "picky", "c")
	})
	do("2", stow("Failure", "picky", "b"))
	now := time.Now().UTC().Format(orthancTime)
	do("4", strings.Replace(stow("Failure", "picky", "e"), "{", `{"CompletionTime": "`+now+`", `, 1)) // an older plugin tells only now
	<-ended
	if n, err := u.Resend("", ""); n != 0 || err != nil || len(u.Waiting()) != 0 {
		t.Errorf("%d sent while Orthanc ends, %v; %d have failed", n, err, len(u.Waiting()))
	}
	u, _ = orthancSends(o)
	var left []string
	for _, p := range u.list {
		if left = append(left, p.Resources...); p.Refused || p.Failed.IsZero() {
			t.Errorf("after the start: %+v", p)
		}
	}
	if !slices.Equal(left, []string{"b", "c", "e"}) {
		t.Errorf("after the start %q are to be sent", left)
	}
}

// After an outage of an hour 200 studies arrive within ten minutes, one after the other, and
// what the archive refuses for good is left alone.
func TestUnsent_SendsAloneOnceTheArchiveIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newFakeOrthanc()
		u, do := orthancSends(o)
		away, back := time.Now(), time.Now().Add(time.Hour)
		for i := range 200 {
			do(fmt.Sprint(i), stow("Failure", "pacs", fmt.Sprint("study-", i)))
			time.Sleep(time.Hour / 200)
		}
		do("picky", stow("Failure", "picky", "odd"))
		tried := 0
		for time.Since(back) < 10*time.Minute && len(u.Waiting()) > 1 {
			began := len(o.sent)
			u.again(time.Now())
			if len(o.sent) > began+1 {
				t.Fatal("two at a time")
			}
			if len(o.sent) > began {
				tried++
				time.Sleep(time.Second)
				do(fmt.Sprint("again-", len(o.sent)), stow("Success", "pacs", strings.Fields(o.sent[began])[1]))
				continue // as Run does: a job has ended
			}
			time.Sleep(firstWait)
		}
		if len(u.Waiting()) != 1 || tried != 200 {
			t.Errorf("%v after the archive is back, %d wait, and %d were sent; it was away for %v", time.Since(back), len(u.Waiting()), tried, back.Sub(away))
		}
	})
}

// Orthanc may end before the list has been read, with events that wait, and while a job is about
// to begin.
func TestUnsent_EndsWhateverHasJustBegun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newFakeOrthanc()
		_, do := orthancSends(o)
		do("1", stow("Failure", "pacs", "a"))
		u, do := orthancSends(o)
		do("2", stow("Running", "pacs", "b"))
		clear(o.jobByID)
		u.Job("2", success)
		o.onSubmit = func(id string) {
			if id == "again-1" {
				time.Sleep(jobsTimeout / 2)
				o.update(func(o *fakeOrthanc) { o.jobs, o.jobByID[id] = `["again-1"]`, stow("Pending", "pacs", "a") })
			}
		}
		go u.Resend("", "")
		synctest.Wait()
		u.ending.Store(time.Now().UnixNano())
		ctx, cancel := context.WithTimeout(t.Context(), jobsTimeout)
		defer cancel()
		if u.End(ctx); !slices.Contains(o.sent, "/jobs/again-1/cancel ") {
			t.Errorf("told %q", o.sent)
		}
		unread := unsentOf(o)
		o.jobs, o.jobByID["3"] = `["3"]`, stow("Paused", "pacs", "c")
		unread.End(t.Context())
		if u, _ = orthancSends(o); !slices.Equal(u.Waiting(), []string{"again-1", "3"}) {
			t.Errorf("after the start %q wait", u.Waiting())
		}
	})
}
