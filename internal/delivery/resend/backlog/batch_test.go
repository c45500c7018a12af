package backlog

import (
	"fmt"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
)

// requested lists instances, and returns their batch after an operator's request.
func (f *fixture) requested(ids ...string) *Batch {
	f.fail(NotHeld, ids...)
	f.ask(Selection{})
	return f.openRequested()
}

func TestBatch(t *testing.T) {
	run(t, []scenario{
		{"an image in a user's job is left out", func(f *fixture) {
			batch := f.requested("a.1", "a.2")
			f.inJob["a.2"] = true
			f.want("the job", f.seal(batch), "[a.1]")
		}, "waiting a.1 a.2"},
		{"a drop shrinks it", func(f *fixture) {
			batch := f.requested("a.1", "a.2")
			f.seal(batch)
			before := f.HasShrunk(batch)
			f.Drop(batch.Group(), []string{"a.2"})
			f.want("whether it has shrunk", []bool{before, f.HasShrunk(batch)}, "[false true]")
		}, "waiting a.1"},
		{"Abandon keeps the request, also the second time", func(f *fixture) {
			batch := f.requested("a.1")
			f.Abandon(batch)
			f.Abandon(batch)
			f.want("whether another batch follows", f.openRequested() != nil, true)
		}, "waiting a.1"},
		{"Finish ends it", func(f *fixture) {
			f.Finish(f.requested("a.1"))
			f.want("whether another batch follows", f.openRequested() != nil, false)
		}, "waiting a.1"},
		{"Postpone delays it", func(f *fixture) {
			f.Postpone(f.requested("a.1"))
			before := f.openRequested() != nil
			time.Sleep(orthanc.LeasePollInterval)
			f.want("whether another batch follows", []bool{before, f.openRequested() != nil}, "[false true]")
		}, "waiting a.1"},
		{"Reject counts as an attempt", func(f *fixture) {
			wasManual := f.Reject(f.requested("a.1"), cause.Text("no job"), schedule.Failure{HasNoUpload: true})
			status := f.Status(f.group("a"))
			f.want("the result", []any{wasManual, status.Cause, status.Attempts.Count, status.IsSending}, "[true no job 1 false]")
		}, "waiting a.1"},
		{"only a named study exceeds the limit", func(f *fixture) {
			f.requested("a.1", "b.1", "c.1", "d.1")
			f.openRequested()
			f.want("whether a third batch opens", f.openRequested() != nil, false)
			f.ask(Selection{Study: f.Backlog.requested[3].key.Study})
			f.want("whether the third batch is urgent", f.openRequested().IsUrgent(), true)
		}, "waiting a.1; waiting b.1; waiting c.1; waiting d.1"},
		{"an overwritten image is sent again", func(f *fixture) {
			batch := f.requested("a.1", "a.2")
			f.seal(batch)
			for id, file := range map[string]string{"a.1": "file", "a.2": "new"} {
				f.want("whether "+id+" is overwritten", f.ResendIfOverwritten(batch, id, &orthanc.Instance{FileUUID: file}), file == "new")
			}
			f.Finish(batch)
			f.want("the next job", f.seal(f.openRequested()), "[a.2]")
		}, "waiting a.1 a.2"},
	})
}

func TestRecordResend(t *testing.T) {
	isDivisible := func(r *Resend) { r.Failure.IsDivisible = true }
	hasBadToken := func(r *Resend) { r.WasTokenRejected = true }
	run(t, []scenario{
		{"a failure counts, and replaces the cause", func(f *fixture) {
			f.failBatch(f.requested("a.1"), NotHeld, nil)
			status := f.Status(f.group("a"))
			f.want("the result", []any{status.Attempts.Count, status.Cause}, "[1 a later failure]")
		}, "waiting a.1"},
		{"an interrupted job does neither", func(f *fixture) {
			f.failBatch(f.requested("a.1"), NotHeld, func(r *Resend) { r.RanToEnd = false })
			status := f.Status(f.group("a"))
			f.want("the result", []any{status.Attempts.Count, status.Cause}, "[0 a failure]")
		}, "waiting a.1"},
		{"a refusal holds", func(f *fixture) { f.failBatch(f.requested("a.1"), HoldRefused, nil) }, "refused a.1"},
		{"a deleted image is lost", func(f *fixture) {
			f.failBatch(f.requested("a.1", "a.2"), NotHeld, func(r *Resend) { delete(r.Instances, "a.2") })
		}, "lost a.2; waiting a.1"},
		{"a dropped image does not come back", func(f *fixture) {
			f.failBatch(f.requested("a.1"), NotHeld, func(r *Resend) { f.Drop(r.Batch.Group(), r.Undelivered) })
		}, ""},
		{"a rejected token is retried at once, but only once", func(f *fixture) {
			f.failBatch(f.requested("a.1"), NotHeld, hasBadToken)
			f.failBatch(f.openRequested(), NotHeld, hasBadToken)
			f.want("whether a third job follows", f.openRequested() != nil, false)
		}, "waiting a.1"},
		{"a refusal of the whole job holds only after both halves have failed", func(f *fixture) {
			f.failBatch(f.requested("a.1", "a.2", "a.3", "a.4"), HoldRefused, isDivisible)
			f.failBatch(f.openRequested(), HoldRefused, isDivisible)
			second := f.openRequested()
			f.want("the backlog after one half", f.describe(), "waiting a.1 a.2 a.3 a.4")
			f.failBatch(second, HoldRefused, isDivisible)
			f.want("whether a further job follows", f.openRequested() != nil, false)
		}, "refused a.1 a.2 a.3 a.4"},
	})
}

func TestLargeFiles(t *testing.T) {
	// This has Orthanc killed so often while it sends the large file.
	crash := func(f *fixture, crashes int) {
		f.fail(NotHeld, "a.1", "a.large")
		for range crashes {
			batch := f.Open(f.group("a"))
			for f.seal(batch); !f.BeginLargeJob(batch); f.seal(batch) {
				f.Finish(batch)
				time.Sleep(time.Second)
				batch = f.Open(f.group("a"))
			}
			*f = *f.restart(true)
		}
	}
	var scenarios []scenario
	for crashes, want := range []struct{ job, backlog string }{
		{"[a.1 a.large]", "waiting a.1 a.large"},
		{"[a.1 a.large]", "waiting a.1 a.large"},
		{"[a.1]", "waiting a.1 a.large"},
		{"[a.1]", "paused a.large; waiting a.1"},
	} {
		scenarios = append(scenarios, scenario{fmt.Sprint(crashes, " crashes"), func(f *fixture) {
			crash(f, crashes)
			f.want("the job", f.seal(f.Open(f.group("a"))), want.job)
		}, want.backlog})
	}
	run(t, scenarios)
}

// Too low a count lets a file crash Orthanc again, and too high a count holds a file without reason.
func TestLargeFiles_WhichCrashesCount(t *testing.T) {
	failAfterCrash := func(isOfEarlierProcess bool, want int) func(*fixture) {
		return func(f *fixture) {
			f.NoteCrash()
			var submittedAt time.Time
			if !isOfEarlierProcess {
				submittedAt = time.Now()
			}
			f.RecordFailure(f.result(schedule.UserJob, Verdict{}, "a.large"), submittedAt, nil)
			f.want("the number of crashes", f.group("a").details.Crashes, want)
		}
	}
	replaceRecord := func(hasCrashed bool, want int) func(*fixture) {
		return func(f *fixture) {
			f.importWaiting("a.large", false)
			next, _ := f.group("a").Share(SharedGroup{HasLargeJob: true}, hasCrashed)
			f.want("the number of crashes", next.Crashes, want)
		}
	}
	run(t, []scenario{
		{"one while the job was open", failAfterCrash(true, 1), "waiting a.large"},
		{"not one before the job", failAfterCrash(false, 0), "waiting a.large"},
		{"that of another Orthanc whose record is replaced", replaceRecord(true, 1), "waiting a.large"},
		{"not its stop", replaceRecord(false, 0), "waiting a.large"},
	})
}

func TestLargeFiles_WhichJobsWaitForEachOther(t *testing.T) {
	var scenarios []scenario
	for _, c := range []struct {
		name           string
		crashes        int
		isOtherArchive bool
		mustWait       bool
	}{
		{"none without a crash", 0, false, false},
		{"those to one archive after one crash", 1, false, true},
		{"but not those to two archives", 1, true, false},
		{"those too after two crashes", 2, true, true},
	} {
		scenarios = append(scenarios, scenario{c.name, func(f *fixture) {
			f.fail(NotHeld, "a.large")
			result := f.result(schedule.UserJob, Verdict{}, "b.large")
			if c.isOtherArchive {
				result.To = other
			}
			f.record(result, nil)
			f.group("b").details.Crashes = c.crashes
			f.saveGroup(f.group("b"))
			first := f.Open(f.group("a"))
			f.seal(first)
			f.BeginLargeJob(first)
			f.want("whether the second job waits", len(f.seal(f.Open(f.group("b")))) == 0, c.mustWait)
		}, "waiting a.large; waiting b.large"})
	}
	run(t, scenarios)
}
