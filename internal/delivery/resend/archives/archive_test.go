package archives

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/upload"
)

var pacs = NewDestination("pacs", "https://pacs.example")

// properties stands for Orthanc's global properties.
type properties map[int]string

func (p properties) GlobalProperty(id int) (string, error) { return p[id], nil }

func (p properties) SetGlobalProperty(id int, text string) error {
	p[id] = text
	return nil
}

func newRegistry(stored properties) *Registry {
	r := NewRegistry(journal.New(stored, "process", "host"), false)
	r.Set(time.Now(), []Server{{Name: pacs.Server, URL: pacs.URL}})
	return r
}

// restart returns a new registry that has read the journal of another.
func restart(t *testing.T, r *Registry, stored properties, isStarting bool) *Registry {
	if err := r.journal.Flush(false); err != nil {
		t.Fatal(err)
	}
	next := newRegistry(properties{})
	slots, _ := journal.ReadSlots(stored)
	for _, slot := range slots {
		records, _, _ := slot.ReadRecords()
		for key, value := range records {
			if !next.Restore(strings.Split(key, "/"), value, isStarting) {
				t.Errorf("the record %s was not read", key)
			}
		}
	}
	return next
}

func TestOutage(t *testing.T) {
	results := map[string]upload.Result{
		"ok":      {},
		"503":     {Failed: true, Unavailable: true, Cause: cause.Text("503")},
		"timeout": {Failed: true, Unavailable: true, Cause: cause.Text("timeout")},
		"400":     {Failed: true, Cause: cause.Text("400")},
	}
	for _, c := range []struct {
		uploads string
		cause   string // It is empty if there is no outage.
		since   int    // The outage began with this upload.
	}{
		{"ok", "", 0},
		{"400", "", 0},
		{"ok 503", "503", 1},
		{"503 timeout", "timeout", 0},
		{"503 400", "503", 0},
		{"503 ok", "", 0},
		{"503 ok timeout", "timeout", 2},
	} {
		stored := properties{}
		r := newRegistry(stored)
		for i, name := range strings.Fields(c.uploads) {
			r.RecordResult(pacs, results[name], UploadTiming{}, time.Unix(int64(i), 0))
		}
		for isRestored, registry := range map[bool]*Registry{false: r, true: restart(t, r, stored, true)} {
			outage := registry.Archive(pacs.Hash).Outage()
			if outage == nil != (c.cause == "") || outage != nil && (outage.Cause.Text != c.cause || outage.Since.Unix() != int64(c.since) || outage.IsRestored != isRestored) {
				t.Errorf("%s, restored %v: the outage is %+v", c.uploads, isRestored, outage)
			}
		}
		if outage := restart(t, r, stored, false).Archive(pacs.Hash).Outage(); outage != nil {
			t.Errorf("%s: a running process has taken over %+v", c.uploads, outage)
		}
	}
}

func TestOwnHeaders_AreSuspectedForAWeek(t *testing.T) {
	stored := properties{}
	r := newRegistry(stored)
	seenAt := time.Now()
	r.NoteOwnHeaders(pacs.Hash, seenAt)
	r = restart(t, r, stored, false)
	for days, want := range map[time.Duration]bool{0: true, 6: true, 8: false} {
		if got := r.Archive(pacs.Hash).SuspectsOwnHeaders(seenAt.Add(days * 24 * time.Hour)); got != want {
			t.Errorf("after %d days: %v", days, got)
		}
	}
}

func TestSilentSince(t *testing.T) {
	for _, c := range []struct {
		name     string
		uploads  []upload.Request
		isSilent bool
	}{
		{"no upload", nil, false},
		{"one that waits", []upload.Request{{RequestID: "a"}}, true},
		{"another makes progress", []upload.Request{{RequestID: "a"}, {RequestID: "b", ActiveAt: time.Now}}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			archive := newRegistry(properties{}).Archive(pacs.Hash)
			for _, request := range c.uploads {
				archive.BeginUpload(request)
			}
			time.Sleep(time.Minute)
			if since := archive.SilentSince(); since.IsZero() == c.isSilent {
				t.Errorf("%s: silent since %v", c.name, since)
			}
		})
	}
}

func TestTrend(t *testing.T) {
	for _, c := range []struct {
		name    string
		samples []int
		want    bool
	}{
		{"as long as before", []int{5, 9, 9, 9, 9, 1, 1, 1, 1, 1, 5}, true},
		{"shorter", []int{5, 9, 9, 9, 9, 9, 9, 9, 9, 9, 4}, false},
		{"too few samples", []int{1, 2, 3}, false},
		{"empty in between", []int{5, 5, 5, 5, 5, 0, 5, 5, 5, 5, 5}, false},
	} {
		var archive Archive
		for _, images := range c.samples {
			archive.SampleTrend(images)
		}
		if archive.IsNotShrinking() != c.want {
			t.Errorf("%s: IsNotShrinking is %v", c.name, !c.want)
		}
	}
}
