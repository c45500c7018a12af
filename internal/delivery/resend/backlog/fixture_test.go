package backlog

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/delivery/resend/progress"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/testkit/backlogtest"
)

var (
	pacsServer = archives.Server{Name: "pacs", URL: "https://pacs.example", Forward: true}
	pacs       = archives.NewDestination(pacsServer.Name, pacsServer.URL)
	other      = archives.NewDestination("other", "https://other.example")
)

// properties stands for Orthanc's global properties.
type properties map[int]string

func (p properties) GlobalProperty(id int) (string, error) { return p[id], nil }

func (p properties) SetGlobalProperty(id int, text string) error {
	p[id] = text
	return nil
}

// fixture is a backlog on a shared database. The name of an instance begins with that of its study and a dot.
type fixture struct {
	*Backlog
	t         *testing.T
	stored    properties
	inJob     map[string]bool // A user's job is sending these instances.
	confirmed []string
	ledger    progress.Ledger
	jobs      int
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, stored: properties{}, inJob: map[string]bool{}}
	j := journal.New(f.stored, "process", "host")
	servers := archives.NewRegistry(j, true)
	servers.Set(time.Now(), []archives.Server{pacsServer, {Name: other.Server, URL: other.URL}})
	f.Backlog = New(j, slog.New(slog.DiscardHandler), servers, Hooks{
		HasActiveJob: func(_, instance string) bool { return f.inJob[instance] },
		AwaitsOwnJob: func(progress.Study, schedule.Size) bool { return false },
		IsPaused:     func(*Batch) bool { return false },
		IsOnlyQueued: func(*Batch, string) bool { return true },
		Confirmed: func(_ progress.Study, instance string, wasAlreadyPresent bool) {
			f.confirmed = append(f.confirmed, fmt.Sprint(instance, " ", wasAlreadyPresent))
		},
	})
	f.SetCapabilities(orthanc.Capabilities{Labels: true, SharedDatabase: true})
	return f
}

// scenario is one row of a table. Want has the groups in the form "STATE INSTANCE...", joined by "; ".
type scenario struct {
	name string
	play func(*fixture)
	want string
}

// run plays each scenario in virtual time. It also checks what every operation promises: the invariants hold, and
// another process would find the same groups in the journal.
func run(t *testing.T, scenarios []scenario) {
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				s.play(f)
				f.want("the backlog", f.describe(), s.want)
				if err := backlogtest.CheckSendStates(f.Backlog, slices.Collect(maps.Keys(f.batches))); err != nil {
					t.Error(err)
				}
				f.want("the journal", f.restart(false).dump(), f.dump())
			})
		})
	}
}

func (f *fixture) want(what string, got, want any) {
	f.t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		f.t.Errorf("%s is %v, want %v", what, got, want)
	}
}

func (f *fixture) describe() string {
	var groups []string
	for g := range f.Groups() {
		status := f.Status(g)
		fields := append([]string{cmp.Or(string(status.Hold), string(status.State))}, slices.Sorted(slices.Values(g.Instances("")))...)
		if status.UnknownJobs > 0 {
			fields = append(fields, fmt.Sprint(status.UnknownJobs, " jobs"))
		}
		groups = append(groups, strings.Join(fields, " "))
	}
	slices.Sort(groups)
	return strings.Join(groups, "; ")
}

// dump returns what must survive a restart.
func (f *fixture) dump() string {
	records := map[string]any{}
	for _, g := range f.groups {
		if !g.owned {
			continue
		}
		stored := g.stored()
		stored.HasLargeJob = false // A new process has no jobs.
		records[groupRecordKey(g.key)] = stored
		for _, it := range g.items {
			records[itemRecordKey(it)] = it.details
		}
	}
	text, _ := json.Marshal(records)
	return string(text)
}

// restart returns a new backlog that has read the journal of this one.
func (f *fixture) restart(hasCrashed bool) *fixture {
	next := newFixture(f.t)
	if err := f.journal.Flush(false); err != nil {
		f.t.Fatal(err)
	}
	slots, _ := journal.ReadSlots(f.stored)
	for _, slot := range slots {
		records, _, _ := slot.ReadRecords()
		next.Restore(records, hasCrashed)
	}
	return next
}

// locate describes instances. Those named "gone" are deleted, and those named "large" have 60 MB.
func locate(ids ...string) map[string]*orthanc.Instance {
	found := map[string]*orthanc.Instance{}
	for _, id := range ids {
		study, name, _ := strings.Cut(id, ".")
		switch name {
		case "gone":
		case "large":
			found[id] = &orthanc.Instance{Study: study, FileUUID: "file", FileSize: 60e6}
		default:
			found[id] = &orthanc.Instance{Study: study, FileUUID: "file", FileSize: 1000}
		}
	}
	return found
}

// result describes a new job that has failed to send instances to pacs. Its id is "job1" for the first one.
func (f *fixture) result(kind schedule.JobKind, verdict Verdict, ids ...string) Result {
	f.jobs++
	return Result{
		Job: fmt.Sprint("job", f.jobs), To: pacs, Undelivered: ids, Instances: locate(ids...),
		Failure: schedule.Failure{Kind: kind, Size: schedule.Size{Images: len(ids)}},
		Judge:   func(string, time.Time) Verdict { return verdict },
	}
}

// record enters the result of a user's job or an order, and lets a second pass.
func (f *fixture) record(result Result, order *Order) {
	f.RecordFailure(result, time.Now(), order)
	time.Sleep(time.Second)
}

func (f *fixture) fail(hold Hold, ids ...string) {
	f.record(f.result(schedule.UserJob, Verdict{Hold: hold, Cause: cause.Text("a failure")}, ids...), nil)
}

func (f *fixture) group(study string) *Group { return f.Select(Selection{Study: study})[0] }

// ask makes an operator's request.
func (f *fixture) ask(selection Selection) {
	for _, g := range f.Select(selection) {
		f.Request(g, selection, time.Now(), &f.ledger)
	}
}

func (f *fixture) openRequested() *Batch {
	return f.OpenRequested(2, func(string) bool { return true })
}

// seal looks up the instances of a batch as the sender does, and returns those that its job sends.
func (f *fixture) seal(batch *Batch) []string {
	for id, info := range locate(slices.Collect(maps.Keys(batch.Instances()))...) {
		info.Labels = []string{batch.group.key.Label()}
		f.ApplySightings([]Sighting{{ID: id, Info: info}})
	}
	return slices.Sorted(slices.Values(f.Seal(batch, false)))
}

// failBatch seals a batch, and has its job fail for all instances. Change may be nil.
func (f *fixture) failBatch(batch *Batch, hold Hold, change func(*Resend)) {
	resend := Resend{Result: f.result(batch.Kind(), Verdict{Hold: hold}, f.seal(batch)...), Batch: batch, Cause: cause.Text("a later failure"), RanToEnd: true}
	if change != nil {
		change(&resend)
	}
	f.RecordResend(resend)
	f.Finish(batch)
}

// write makes the pending writes, and returns those of labels.
func (f *fixture) write() (changes []string) {
	for write, found := f.NextWrite(); found; write, found = f.NextWrite() {
		if write.Put.Instance != "" {
			changes = append(changes, "+"+strings.TrimSuffix(write.Put.Label, "-"+pacs.Hash))
		} else if write.Delete.Instance != "" {
			changes = append(changes, "-"+strings.TrimSuffix(write.Delete.Label, "-"+pacs.Hash))
		}
		f.FinishWrite(write, false)
	}
	return changes
}
