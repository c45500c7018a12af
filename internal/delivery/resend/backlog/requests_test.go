package backlog

import (
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/progress"
)

func TestRequest(t *testing.T) {
	ask := func(selection Selection, servers ...archives.Server) func(*fixture) {
		return func(f *fixture) {
			f.fail(HoldRefused, "a.1")
			f.fail(HoldPaused, "b.1")
			f.fail(HoldPaused, "b.2")
			if servers != nil {
				f.servers.Set(time.Now(), servers)
			}
			f.ask(selection)
			current, _ := f.servers.Named("pacs")
			f.want("the awaited images", f.ledger.Counts().Remaining, f.WaitingCount(current.Hash))
		}
	}
	moved := archives.Server{Name: "pacs", URL: "https://new.example"}
	renamed := archives.Server{Name: "new", URL: pacs.URL}
	run(t, []scenario{
		{"a plain request includes only refused images", ask(Selection{}), "paused b.1 b.2; waiting a.1"},
		{"naming a server is not enough", ask(Selection{Server: "pacs"}), "paused b.1 b.2; waiting a.1"},
		{"naming a study is", ask(Selection{Study: "b"}), "refused a.1; waiting b.1 b.2"},
		{"naming a job takes only its images", ask(Selection{Job: "job3"}), "paused b.1; refused a.1; waiting b.2"},
		{"another server matches nothing", ask(Selection{Server: "other", State: StateHeld}), "paused b.1 b.2; refused a.1"},
		{"a new Url needs a decision", ask(Selection{}, moved), "paused b.1 b.2; url_changed a.1"},
		{"and then gets the images", ask(Selection{Study: "a"}, moved), "paused b.1 b.2; waiting a.1"},
		{"a new name never does", ask(Selection{Study: "a"}, renamed), "paused b.1 b.2; server_removed a.1"},
		{"a drop takes the unknown jobs along", func(f *fixture) {
			f.RecordDeleted(pacs, "job", []string{"a.1"}, []string{"a", "a"}, false)
			f.Drop(f.group("a"), []string{"a.1"})
		}, ""},
	})
}

func TestObserve(t *testing.T) {
	observe := func(prepare func(*fixture), inOrder, want progress.Place) func(*fixture) {
		return func(f *fixture) {
			prepare(f)
			f.want("the place", f.Observe(pacs.Hash, "a.1", inOrder).Place, want)
		}
	}
	waiting := func(f *fixture) { f.fail(NotHeld, "a.1") }
	held := func(f *fixture) { f.fail(HoldRefused, "a.1") }
	run(t, []scenario{
		{"unlisted", observe(func(*fixture) {}, progress.Absent, progress.Absent), ""},
		{"waiting", observe(waiting, progress.Absent, progress.Idle), "waiting a.1"},
		{"waiting and ordered", observe(waiting, progress.Scheduled, progress.Scheduled), "waiting a.1"},
		{"held", observe(held, progress.Absent, progress.Stopped), "refused a.1"},
		{"held and ordered", observe(held, progress.Scheduled, progress.Scheduled), "refused a.1"},
		{"in an automatic job", observe(func(f *fixture) { waiting(f); f.Open(f.group("a")) }, progress.Absent, progress.Scheduled), "waiting a.1"},
		{"requested, although its order is paused", observe(func(f *fixture) { waiting(f); f.ask(Selection{}) }, progress.Stopped, progress.Requested), "waiting a.1"},
	})
}
