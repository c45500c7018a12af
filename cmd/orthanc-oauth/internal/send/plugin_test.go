package send

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
)

// recordingPlugin is a plugin that has an unrecorded drop until a time.
type recordingPlugin struct{ recordedAt time.Time }

func (p recordingPlugin) Do(context.Context, string, string, any) (*http.Response, error) {
	w := httptest.NewRecorder()
	if time.Now().Before(p.recordedAt) {
		fmt.Fprint(w, `{"data": {"backlog": {"unrecorded_drops": 1}}}`)
	} else {
		fmt.Fprint(w, `{"data": {"backlog": {}}}`)
	}
	return w.Result(), nil
}

func TestHeldStudies_WaitsUntilAllDropsAreRecorded(t *testing.T) {
	for name, c := range map[string]struct {
		recordTime, wantWait time.Duration
		wantErr              error
	}{
		"nothing was dropped":    {},
		"the records take 5 s":   {recordTime: 5 * time.Second, wantWait: 5 * time.Second},
		"the records never come": {recordTime: time.Hour, wantWait: dropRecordTime, wantErr: errUnrecordedDrops},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			orthanc := Orthanc{API: orthancrest.API{Client: recordingPlugin{began.Add(c.recordTime)}, Timeout: time.Minute}}
			if _, err := orthanc.HeldStudies(t.Context()); !errors.Is(err, c.wantErr) || time.Since(began) != c.wantWait {
				t.Errorf("%s: the error is %v after %v", name, err, time.Since(began))
			}
		})
	}
}

// listingPlugin is a plugin whose list of unsent studies is this JSON array.
type listingPlugin string

func (p listingPlugin) Do(context.Context, string, string, any) (*http.Response, error) {
	w := httptest.NewRecorder()
	fmt.Fprintf(w, `{"data": {"studies": %s}}`, string(p))
	return w.Result(), nil
}

func TestDueStudies_AreOnlyThoseThatThePluginSendsSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // Its clock starts at midnight on 1 January 2000.
		plugin := listingPlugin(`[
			{"server": "pacs", "study": "sending", "sending": true},
			{"server": "pacs", "study": "soon", "next_attempt": "2000-01-01T00:00:15Z"},
			{"server": "pacs", "study": "later", "next_attempt": "2000-01-01T00:05:00Z"},
			{"server": "pacs", "study": "on request"},
			{"server": "pacs", "study": "queued", "queued": true}]`)
		due, err := Orthanc{API: orthancrest.API{Client: plugin, Timeout: time.Minute}}.DueStudies(t.Context())
		if want := "map[queued:true sending:true soon:true]"; fmt.Sprint(due) != want || err != nil {
			t.Errorf("got %v and %v, want %s", due, err, want)
		}
	})
}

func TestDueStudies_FailsWithoutAnAnswer(t *testing.T) {
	if _, err := (Orthanc{API: orthancrest.API{Client: listingPlugin("cut off"), Timeout: time.Minute}}).DueStudies(t.Context()); err == nil {
		t.Error("a broken response counts as an empty list")
	}
}
