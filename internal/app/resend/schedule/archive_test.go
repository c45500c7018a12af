package schedule

import (
	"slices"
	"strings"
	"testing"
	"time"
)

var start = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// newStudies returns studies in the order of their age. Names that begin with "f" have failed once.
func newStudies(names string) (studies []Study) {
	for i, name := range strings.Fields(names) {
		studies = append(studies, Study{Work: name, IsUntried: name[0] != 'f', DueAt: start, Seq: int64(i)})
	}
	return studies
}

func always(Study) bool { return true }

func TestNext_TakesTurns(t *testing.T) {
	for _, c := range []struct{ name, studies, unavailable, want string }{
		{"newest and oldest", "a b c d e", "", "e a d b c"},
		{"retries in between", "f1 f2 a b c", "", "c f1 a f2 b"},
		{"only retries", "f1 f2", "", "f1 f2"},
		{"a study that cannot be sent blocks no other", "a b c", "c", "b a"},
	} {
		var archive Archive
		var got []string
		for studies := newStudies(c.studies); ; {
			next, turn := archive.Next(start, Load{Limit: 1}, slices.Values(studies), func(s Study) bool { return s.Work != c.unavailable })
			if turn == NoTurn {
				break
			}
			got = append(got, next.Work.(string))
			studies = slices.DeleteFunc(studies, func(s Study) bool { return s.Work == next.Work })
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: the order is %v, want %s", c.name, got, c.want)
		}
	}
}

// Each probe fails at once, and its study stays as it is.
func TestNext_ProbesAnArchiveThatIsDown(t *testing.T) {
	for _, c := range []struct{ name, studies, want string }{
		{"only retries", "f1", "15s:f1 45s:f1 1m45s:f1 3m45s:f1 7m45s:f1 11m45s:f1"},
		{"the newest and one other", "f1 a b", "15s:b 15s:a 45s:b 45s:f1 1m45s:b 1m45s:a 3m45s:b 3m45s:f1 7m45s:b 7m45s:a 11m45s:b 11m45s:f1"},
	} {
		var archive Archive
		fail := func(now time.Time, turn Turn) {
			archive.RecordUpload(now, true)
			archive.RecordFailedJob(now, Failure{Turn: turn, StartedAt: now})
		}
		fail(start, Newest)
		fail(start, Oldest)
		var got []string
		for now := start; now.Sub(start) < 12*time.Minute; {
			next, turn := archive.Next(now, Load{Limit: 2}, slices.Values(newStudies(c.studies)), always)
			if turn == NoTurn {
				now = now.Add(time.Second)
				continue
			}
			got = append(got, now.Sub(start).String()+":"+next.Work.(string))
			fail(now, turn)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: the probes are %v, want %s", c.name, got, c.want)
		}
	}
}

func TestIsDown(t *testing.T) {
	for _, c := range []struct {
		name       string
		jobs       int
		failure    Failure
		hasUploads bool
		want       bool
	}{
		{"one failure", 1, Failure{}, true, false},
		{"two failures", 2, Failure{}, true, true},
		{"19 that a study may cause", 19, Failure{IsAmbiguous: true}, true, false},
		{"20 that a study may cause", 20, Failure{IsAmbiguous: true}, true, true},
		{"jobs without an upload", 20, Failure{}, false, false},
	} {
		var archive Archive
		for range c.jobs {
			if c.hasUploads {
				archive.RecordUpload(start, true)
			}
			archive.RecordFailedJob(start, c.failure)
		}
		if archive.IsDown() != c.want || archive.IsPaused(start) != c.want {
			t.Errorf("%s: down is %v, and paused is %v", c.name, archive.IsDown(), archive.IsPaused(start))
		}
		if archive.EndPause(); archive.IsDown() != c.want || archive.IsPaused(start) {
			t.Errorf("%s: after EndPause, down is %v, and paused is %v", c.name, archive.IsDown(), archive.IsPaused(start))
		}
		if archive.RecordUpload(start.Add(time.Second), false); archive.IsDown() {
			t.Errorf("%s: the archive is down after a success", c.name)
		}
	}
}

func TestHasRoom(t *testing.T) {
	now := start.Add(time.Hour)
	slow := now.Add(-2 * SlowJobAge)
	for _, c := range []struct {
		name   string
		failed bool
		load   Load
		want   bool
	}{
		{"below the limit", false, Load{[]time.Time{now, now}, 3}, true},
		{"at the limit", false, Load{[]time.Time{now, now}, 2}, false},
		{"one job after a failure", true, Load{[]time.Time{now}, 3}, false},
		{"one slow job after a failure", true, Load{[]time.Time{slow}, 3}, true},
		{"two slow jobs after a failure", true, Load{[]time.Time{slow, slow}, 3}, false},
		{"a slow job at the limit", true, Load{[]time.Time{slow}, 1}, false},
	} {
		var archive Archive
		if archive.RecordUpload(start, c.failed); archive.HasRoom(now, c.load) != c.want {
			t.Errorf("%s: want %v", c.name, c.want)
		}
	}
}

func TestDelayAfter(t *testing.T) {
	before := start.Add(-time.Minute)
	for _, c := range []struct {
		name    string
		isDown  bool
		failure Failure
		want    time.Duration
	}{
		{"without Forward", false, Failure{}, RetryDelay},
		{"the first failure with Forward", false, Failure{IsForwarded: true, IsFirst: true}, ForwardRetryDelay},
		{"a timeout", false, Failure{IsForwarded: true, IsFirst: true, TimedOut: true}, RetryDelay},
		{"a probe", true, Failure{IsForwarded: true}, 0},
		{"a probe that times out", true, Failure{IsForwarded: true, TimedOut: true}, RetryDelay},
		{"others have arrived since", false, Failure{PreviousAt: before, PreviousDelay: RetryDelay, TimedOut: true}, 2 * RetryDelay},
		{"the longest delay", false, Failure{PreviousAt: before, PreviousDelay: MaxRetryDelay}, MaxRetryDelay},
	} {
		var archive Archive
		archive.RecordUpload(start, false)
		if c.isDown {
			archive.ResumeOutage(start.Add(time.Second))
		}
		if got := archive.DelayAfter(c.failure); got != c.want {
			t.Errorf("%s: the delay is %v, want %v", c.name, got, c.want)
		}
	}
}
