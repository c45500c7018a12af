package labels

import (
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/orthanc"
)

var (
	pacs    = archives.NewDestination("pacs", "https://pacs.example")
	waiting = backlog.Key{Hash: pacs.Hash, Study: "a"}
)

// database keeps the metadata of one study, and notes the writes of labels.
type database struct {
	orthanc.API
	metadata []byte
	writes   []string
	errs     map[string]error // A request fails if its URI begins with a key.
}

func (d *database) GlobalProperty(int) (string, error) { return "", nil }

func (d *database) SetGlobalProperty(int, string) error { return nil }

func (d *database) Do(request orthanc.Request) (orthanc.Response, error) {
	for prefix, err := range d.errs {
		if strings.HasPrefix(request.URI, prefix) {
			return orthanc.Response{}, err
		}
	}
	switch {
	case !strings.Contains(request.URI, "/metadata/"):
		d.writes = append(d.writes, request.Method+" "+strings.TrimSuffix(request.URI, "/labels/"+waiting.Label()))
	case request.Method != http.MethodGet:
		d.metadata = request.Body
	}
	return orthanc.Response{Body: d.metadata}, nil
}

func (d *database) record() studyRecord {
	return orthanc.StudyMetadata[studyRecord]{}.Parse(d.metadata)[waiting.Label()]
}

// newSync returns the Sync of an Orthanc that has just failed to send the instance a.1.
func newSync(db *database, isShared bool) *Sync {
	rt := runloop.NewRuntime(db, slog.New(slog.DiscardHandler), "")
	caps := orthanc.Capabilities{Labels: true, SharedDatabase: isShared}
	rt.SetCapabilitiesLocked(caps)
	b := backlog.New(rt.Journal, rt.Log, archives.NewRegistry(rt.Journal, true), backlog.Hooks{HasActiveJob: func(string, string) bool { return false }})
	b.SetCapabilities(caps)
	b.RecordFailure(backlog.Result{
		To: pacs, Undelivered: []string{"a.1"}, Instances: map[string]*orthanc.Instance{"a.1": {Study: "a"}},
		Failure: schedule.Failure{Kind: schedule.UserJob},
		Judge:   func(string, time.Time) backlog.Verdict { return backlog.Verdict{} },
	}, time.Now(), nil)
	return NewSync(rt, b, NewLeases(rt, b), func() int { return 0 })
}

func onlyGroup(l *Sync) *backlog.Group { return l.backlog.Select(backlog.Selection{})[0] }

func TestLeases_Acquire(t *testing.T) {
	for _, c := range []struct {
		name             string
		leaseLeft        time.Duration // The lease of another process has this much time left.
		hasEnded         bool          // The journal of that process has been adopted.
		nextAttemptIn    time.Duration // Unless it is zero, that process has tried since this one.
		err              error
		maySend, isTaken bool
	}{
		{name: "a lease that has expired", maySend: true, isTaken: true},
		{name: "another Orthanc's lease", leaseLeft: time.Second},
		{name: "the lease of an Orthanc that has ended", leaseLeft: time.Second, hasEnded: true, maySend: true, isTaken: true},
		{name: "a lease from a wrong clock", leaseLeft: time.Hour, maySend: true, isTaken: true},
		{name: "another Orthanc has just tried", nextAttemptIn: time.Minute},
		{name: "its next attempt is due", nextAttemptIn: -time.Second, maySend: true, isTaken: true},
		{name: "the database fails", err: errors.New("down"), maySend: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			record := studyRecord{
				LeaseHolder: "other", LeaseUntil: time.Now().Add(c.leaseLeft),
				To: pacs,
			}
			if c.nextAttemptIn != 0 {
				record.Attempts = schedule.Attempts{Count: 1, LastAt: time.Now(), NextAt: time.Now().Add(c.nextAttemptIn)}
			}
			db := &database{errs: map[string]error{}}
			db.metadata, _ = json.Marshal(studyRecords{waiting.Label(): record})
			if c.err != nil {
				db.errs["/"] = c.err
			}
			l := newSync(db, true)
			if c.hasEnded {
				l.rt.MarkEnded("other", false)
			}
			maySend := l.leases.Acquire(l.backlog.Open(onlyGroup(l)), schedule.Again)
			if isTaken := db.record().LeaseHolder == l.rt.Process; maySend != c.maySend || isTaken != c.isTaken {
				t.Errorf("%s: maySend is %v, and the metadata is %s", c.name, maySend, db.metadata)
			}
		})
	}
}

func TestLeases_AnOpenLargeJobCountsAsACrashUnlessItsOrthancHasStopped(t *testing.T) {
	for _, c := range []struct {
		name               string
		hasEnded, isClosed bool
		crashes            int
	}{
		{"an Orthanc whose journal is unknown", false, false, 1},
		{"a crash", true, false, 1},
		{"a slow stop", true, true, 0},
	} {
		record := studyRecord{
			LeaseHolder: "other",
			HasLargeJob: true,
		}
		db := &database{}
		db.metadata, _ = json.Marshal(studyRecords{waiting.Label(): record})
		l := newSync(db, true)
		if c.hasEnded {
			l.rt.MarkEnded("other", c.isClosed)
		}
		if err := l.ApplySharedWrites(t.Context()); err != nil || db.record().Crashes != c.crashes || db.record().HasLargeJob {
			t.Errorf("%s: the metadata is %s, %v", c.name, db.metadata, err)
		}
	}
}

func TestLeases_AreRenewedUntilTheirBatchEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := &database{}
		l := newSync(db, true)
		l.ApplySharedWrites(t.Context())
		batch := l.backlog.Open(onlyGroup(l))
		l.leases.Acquire(batch, schedule.Again)
		time.Sleep(orthanc.LeaseRenewal)
		l.leases.Renew(t.Context())
		l.ApplySharedWrites(t.Context())
		if left := time.Until(db.record().LeaseUntil); left != orthanc.LeaseDuration {
			t.Errorf("the lease has %v left", left)
		}
		l.backlog.Finish(batch)
		l.ApplySharedWrites(t.Context())
		if record := db.record(); record.LeaseHolder != "" || record.To != pacs {
			t.Errorf("after the batch, the metadata is %s", db.metadata)
		}
	})
}
