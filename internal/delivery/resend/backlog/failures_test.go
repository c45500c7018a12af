package backlog

import (
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/upload"
)

func TestRecordFailure(t *testing.T) {
	listOrder := func(f *fixture, order Order) Status {
		f.record(f.result(schedule.OrderJob, Verdict{}, "a.1"), &order)
		return f.Status(f.group("a"))
	}
	run(t, []scenario{
		{"each study gets a group", func(f *fixture) { f.fail(NotHeld, "a.1", "a.2", "b.1", "b.gone") }, "waiting a.1 a.2; waiting b.1"},
		{"the next attempt is scheduled", func(f *fixture) {
			f.fail(NotHeld, "a.1")
			f.want("the delay", time.Until(f.NextAttemptAt(f.group("a"), time.Now())), schedule.RetryDelay-time.Second)
		}, "waiting a.1"},
		{"a later result replaces an earlier one", func(f *fixture) { f.fail(NotHeld, "a.1"); f.fail(HoldRefused, "a.1") }, "refused a.1"},
		{"a cancel leaves an earlier result", func(f *fixture) { f.fail(NotHeld, "a.1"); f.fail(HoldCancelled, "a.1", "a.2") }, "cancelled a.2; waiting a.1"},
		{"a job with own headers has its own entry", func(f *fixture) { f.fail(NotHeld, "a.1"); f.fail(HoldOwnHeaders, "a.1") }, "headers a.1; waiting a.1"},
		{"a lost instance that exists again is no longer lost", func(f *fixture) {
			f.RecordDeleted(pacs, "job", []string{"a.1"}, []string{"a"}, false)
			f.fail(NotHeld, "a.1")
		}, "waiting a.1"},
		{"a rejected token is retried at once", func(f *fixture) {
			result := f.result(schedule.UserJob, Verdict{}, "a.1")
			result.WasTokenRejected = true
			f.record(result, nil)
			f.want("whether it is being sent", f.Status(f.group("a")).IsSending, true)
		}, "waiting a.1"},
		{"but not for a held image", func(f *fixture) {
			result := f.result(schedule.UserJob, Verdict{Hold: HoldOwnHeaders}, "a.1")
			result.WasTokenRejected = true
			f.record(result, nil)
			f.want("whether it is being sent", f.Status(f.group("a")).IsSending, false)
		}, "headers a.1"},
		{"a later job does not replace another tenant's entry", func(f *fixture) { f.fail(HoldOwnHeaders, "a.1"); f.fail(NotHeld, "a.1") }, "headers a.1; waiting a.1"},
		{"an untried order keeps its place", func(f *fixture) {
			dueAt := time.Now().Add(-time.Hour)
			status := listOrder(f, Order{DueAt: dueAt, KeepsPlace: true})
			f.want("whether it is queued since it was due", status.IsQueued && status.Since.Equal(dueAt), true)
		}, "waiting a.1"},
		{"an order that fails while the archive works has no place", func(f *fixture) {
			f.want("whether it is queued", listOrder(f, Order{DueAt: time.Now(), KeepsPlace: true, WasTried: true}).IsQueued, false)
		}, "waiting a.1"},
	})
}

func TestRecordDeleted(t *testing.T) {
	run(t, []scenario{
		{"a listed instance keeps its study", func(f *fixture) {
			f.fail(NotHeld, "a.1")
			f.RecordDeleted(pacs, "job", []string{"a.1"}, nil, false)
			f.want("the study", f.Select(Selection{State: StateLost})[0].Key().Study, "a")
		}, "lost a.1"},
		{"a cancelled one is no loss", func(f *fixture) {
			f.fail(HoldCancelled, "a.1")
			f.RecordDeleted(pacs, "job", []string{"a.1"}, nil, false)
		}, ""},
		{"each study of the job is named", func(f *fixture) { f.RecordDeleted(pacs, "job", []string{"a.1", "b.1"}, []string{"a", "b"}, false) }, "lost 1 jobs; lost a.1 b.1"},
		{"a gap differs from an unknown job", func(f *fixture) {
			f.RecordGap(pacs, cause.Text("a gap"))
			f.RecordUnknownJob(other, time.Now())
			for g := range f.Groups() {
				f.want("whether the entry of "+g.To().Server+" is a gap", f.Status(g).IsGap, g.To() == pacs)
			}
		}, "lost 1 jobs; lost 1 jobs"},
		{"an offer moves the losses to another Orthanc", func(f *fixture) {
			stopping := newFixture(f.t)
			stopping.RecordDeleted(pacs, "job", []string{"a.1"}, []string{"a", "b"}, false)
			offered := stopping.OfferLosses()
			f.TakeOffered(offered, false)
			stopping.ForgetOffered(offered)
			f.want("the rest", stopping.describe(), "")
		}, "lost 1 jobs; lost a.1"},
	})
}

func TestConfirm(t *testing.T) {
	failWithHeaders := func(f *fixture, digests ...string) {
		for _, digest := range digests {
			f.record(f.result(schedule.UserJob, Verdict{Hold: HoldOwnHeaders, MissingHeaders: []string{digest}}, "a.1"), nil)
		}
	}
	confirm := func(f *fixture, headers string) {
		f.Confirm(pacs.Hash, "a.1", Confirmation{BeganAt: time.Now(), Headers: headers, IsDuplicate: true})
	}
	run(t, []scenario{
		{"a later upload counts", func(f *fixture) {
			f.fail(HoldRefused, "a.1", "a.2")
			confirm(f, "")
			f.want("the confirmations", f.confirmed, "[a.1 true]")
		}, "refused a.2"},
		{"a duplicate may be the failed upload's own", func(f *fixture) {
			f.record(f.result(schedule.UserJob, Verdict{MayBeStored: true}, "a.1"), nil)
			confirm(f, "")
			f.want("the confirmations", f.confirmed, "[a.1 false]")
		}, ""},
		{"an upload from before the job does not", func(f *fixture) {
			f.fail(NotHeld, "a.1")
			f.Confirm(pacs.Hash, "a.1", Confirmation{BeganAt: time.Now().Add(-time.Minute)})
		}, "waiting a.1"},
		{"nor one to another archive", func(f *fixture) {
			f.fail(NotHeld, "a.1")
			f.Confirm(other.Hash, "a.1", Confirmation{BeganAt: time.Now()})
		}, "waiting a.1"},
		{"nor one with headers", func(f *fixture) { f.fail(NotHeld, "a.1"); confirm(f, "x") }, "waiting a.1"},
		{"one of two sets of headers is not enough", func(f *fixture) { failWithHeaders(f, "x", "y"); confirm(f, "y") }, "headers a.1"},
		{"a resubmitted job clears its own entry, whatever its headers", func(f *fixture) {
			f.fail(NotHeld, "a.1")
			f.Confirm(pacs.Hash, "a.1", Confirmation{BeganAt: time.Now(), Headers: "x", Job: "job1", IsOfJob: true})
		}, ""},
		{"but not with an upload that may be another job's", func(f *fixture) {
			failWithHeaders(f, upload.UnseenHeaders("job1"))
			f.Confirm(pacs.Hash, "a.1", Confirmation{BeganAt: time.Now(), Headers: "x", Job: "job1"})
		}, "headers a.1"},
		{"nor that of another tenant's job", func(f *fixture) {
			failWithHeaders(f, "x", "y")
			f.Confirm(pacs.Hash, "a.1", Confirmation{BeganAt: time.Now(), Headers: "y", Job: "job2", IsOfJob: true})
		}, "headers a.1"},
		{"a restart forgets the headers, so no upload matches", func(f *fixture) {
			failWithHeaders(f, "x")
			*f = *f.restart(false)
			confirm(f, "")
		}, "headers a.1"},
		{"an older job that fails later does not make an old upload count", func(f *fixture) {
			f.fail(NotHeld, "a.1")
			f.RecordFailure(f.result(schedule.UserJob, Verdict{Hold: HoldRefused}, "a.1"), time.Now().Add(-time.Hour), nil)
			f.Confirm(pacs.Hash, "a.1", Confirmation{BeganAt: time.Now().Add(-time.Minute)})
		}, "refused a.1"},
		{"both sets of headers are enough", func(f *fixture) { failWithHeaders(f, "x", "y"); confirm(f, "y"); confirm(f, "x") }, ""},
	})
}

func TestCancel(t *testing.T) {
	run(t, []scenario{
		{"it removes what only this job has listed", func(f *fixture) {
			f.fail(NotHeld, "a.1")
			f.fail(NotHeld, "a.1", "a.2")
			f.RemoveCancelled(pacs.Hash, "a.1", "job2", false, nil)
			f.RemoveCancelled(pacs.Hash, "a.2", "job2", false, nil)
		}, "waiting a.1"},
		{"it removes only what is in the batch of a resend job", func(f *fixture) {
			f.fail(NotHeld, "a.1")
			batch := f.Open(f.group("a"))
			f.fail(NotHeld, "a.2")
			for id, want := range map[string]bool{"a.1": true, "a.2": false} {
				f.want("whether "+id+" was being resent", f.RemoveCancelled(pacs.Hash, id, "resend", true, batch), want)
			}
			f.Finish(batch)
		}, "waiting a.2"},
		{"it keeps an image whose entry has replaced an earlier job's", func(f *fixture) {
			f.fail(HoldRefused, "a.1")
			f.fail(NotHeld, "a.1")
			f.RemoveCancelled(pacs.Hash, "a.1", "job2", false, nil)
		}, "waiting a.1"},
		{"that of an earlier process's resend keeps a held image", func(f *fixture) {
			f.fail(HoldOwnHeaders, "a.1")
			f.RemoveCancelled(pacs.Hash, "a.1", "resend", true, nil)
		}, "headers a.1"},
		{"it does not cover a file that has arrived since", func(f *fixture) {
			arrivals := map[string]time.Time{"a.1": time.Now().Add(-time.Minute), "a.2": time.Now().Add(time.Minute)}
			f.fail(HoldCancelled, "a.1", "a.2")
			held := f.restart(false).FindEarlierHolds(f.group("a").StudyKey(), []string{"a.1", "a.2", "a.3"}, func(id string) time.Time { return arrivals[id] })
			f.want("the list of held images", held, "[a.1]")
		}, "cancelled a.1 a.2"},
		{"it holds the rest of the study", func(f *fixture) {
			f.fail(NotHeld, "a.1", "a.2", "b.1")
			f.HoldRest(pacs, "a", cause.Text("a cancel"), func(id string) bool { return id == "a.1" })
		}, "cancelled a.2; waiting a.1; waiting b.1"},
	})
}

func TestMigrate(t *testing.T) {
	migrate := func(f *fixture, isRefused bool) {
		f.Migrate(LegacyResource{ID: "a", To: pacs, IsRefused: isRefused, Meant: []string{"a.1"}, Later: []string{"a.2"}, Instances: locate("a.1", "a.2")})
	}
	run(t, []scenario{
		{"later instances are held", func(f *fixture) { migrate(f, false) }, "migrated a.2; waiting a.1"},
		{"a refused job is held", func(f *fixture) { migrate(f, true) }, "migrated a.1 a.2"},
		{"waiting wins over held", func(f *fixture) { migrate(f, true); migrate(f, false); migrate(f, true) }, "migrated a.2; waiting a.1"},
		{"a deleted resource is lost", func(f *fixture) { f.Migrate(LegacyResource{ID: "a", To: pacs}) }, "lost 1 jobs"},
	})
}
