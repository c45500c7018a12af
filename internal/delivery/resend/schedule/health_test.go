package schedule

import (
	"testing"
	"time"
)

func TestHealth(t *testing.T) {
	failed := &Upload{Failed: true}
	slow := &Upload{Failed: true, Duration: SlowUpload, IsInterrupted: true}
	for _, c := range []struct {
		name          string
		jobs          int
		upload        *Upload
		failure       Failure
		isDown, hangs bool
	}{
		{"one failure", 1, failed, Failure{}, false, false},
		{"two failures", 2, failed, Failure{}, true, false},
		{"19 that a study may cause", 19, failed, Failure{IsAmbiguous: true}, false, false},
		{"20 that a study may cause", 20, failed, Failure{IsAmbiguous: true}, true, false},
		{"jobs without an upload", 20, nil, Failure{HasNoUpload: true}, false, false},
		{"the jobs of users", 20, failed, Failure{Kind: UserJob}, false, false},
		{"halves", 20, failed, Failure{Kind: HalfJob}, false, false},
		{"refusals", 20, failed, Failure{IsRefused: true}, false, false},
		{"uploads that store a part", 20, &Upload{Failed: true, HasStored: true}, Failure{IsPartial: true}, false, false},
		{"three slow failures", 3, slow, Failure{}, true, false},
		{"four slow failures", 4, slow, Failure{}, true, true},
		{"four slow refusals", 4, &Upload{Failed: true, Duration: SlowUpload}, Failure{IsRefused: true}, false, false},
	} {
		var archive Archive
		for range c.jobs {
			if c.upload != nil {
				archive.RecordUpload(start, *c.upload)
			}
			archive.RecordFailure(start, new(Retry), c.failure)
		}
		if archive.IsDown() != c.isDown || archive.IsPaused(start) != c.isDown {
			t.Errorf("%s: down is %v, and paused is %v", c.name, archive.IsDown(), archive.IsPaused(start))
		}
		before := start.Add(-time.Second)
		if archive.HangsSince(before) != c.hangs || archive.HangsSince(start) {
			t.Errorf("%s: want hanging to be %v, and only since before the failures", c.name, c.hangs)
		}
		if archive.EndPause(); archive.IsDown() != c.isDown || archive.IsPaused(start) {
			t.Errorf("%s: after EndPause, down is %v, and paused is %v", c.name, archive.IsDown(), archive.IsPaused(start))
		}
		for _, upload := range []Upload{{}, {Failed: true, HasStored: true}} {
			recovered := archive
			if recovered.RecordUpload(start.Add(time.Second), upload); recovered.IsDown() || recovered.HangsSince(before) {
				t.Errorf("%s: the outage outlasts %+v", c.name, upload)
			}
		}
	}
}
