package schedule

import (
	"slices"
	"strings"
	"testing"
	"time"
)

var start = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// newStudies returns studies in the order of their age. Names that begin with "f" have failed, in that order.
// Those that end in "!" are promising, and those that end in "+" are under way.
func newStudies(names string) (studies []Study) {
	for i, name := range strings.Fields(names) {
		studies = append(studies, Study{
			Work: name, IsUntried: name[0] != 'f', DueAt: start, Seq: int64(i), FailedAt: start.Add(time.Duration(i)),
			IsPromising: strings.HasSuffix(name, "!"), IsUnderWay: strings.HasSuffix(name, "+"),
		})
	}
	return studies
}

func always(Study) bool { return true }

func TestNext_TakesTurns(t *testing.T) {
	for _, c := range []struct{ name, studies, unavailable, want string }{
		{"newest and oldest", "a b c d e", "", "e a d b c"},
		{"retries in between", "f1 f2 a b c", "", "c f1 a f2 b"},
		{"every second retry is a promising one", "f1 f2 f3! f4!", "", "f4! f1 f3! f2"},
		{"the rest of a study goes first", "f1 a b+ c", "", "b+ c f1 a"},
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

func TestNext_ARetryThatNeedsTheLineKeepsItsTurnUntilTheLineIsFree(t *testing.T) {
	var archive Archive
	studies := newStudies("f1 a b")
	studies[0].NeedsLine = true
	idle := Load{Limit: 2}
	busy := Load{Limit: 2, OpenSince: []time.Time{start}}
	var got []any
	for _, load := range []Load{idle, busy, busy, idle, idle} {
		next, _ := archive.Next(start, load, slices.Values(studies), always)
		got = append(got, next.Work)
	}
	if want := []any{"b", nil, nil, "f1", "a"}; !slices.Equal(got, want) {
		t.Errorf("the choices are %v, want %v", got, want)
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
			archive.RecordUpload(now, Upload{Failed: true})
			archive.RecordFailure(now, new(Retry), Failure{Turn: turn, StartedAt: now})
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

func TestHasRoom(t *testing.T) {
	now := start.Add(time.Hour)
	slow := now.Add(-2 * SlowJobAge)
	for _, c := range []struct {
		name   string
		failed bool
		load   Load
		want   bool
	}{
		{"below the limit", false, Load{OpenSince: []time.Time{now, now}, Limit: 3}, true},
		{"at the limit", false, Load{OpenSince: []time.Time{now, now}, Limit: 2}, false},
		{"a job that needs the line", false, Load{OpenSince: []time.Time{now}, Limit: 3, NeedsLine: true}, false},
		{"a slow job that needs the line", false, Load{OpenSince: []time.Time{slow}, Limit: 3, NeedsLine: true}, true},
		{"one job after a failure", true, Load{OpenSince: []time.Time{now}, Limit: 3}, false},
		{"one slow job after a failure", true, Load{OpenSince: []time.Time{slow}, Limit: 3}, true},
		{"two slow jobs after a failure", true, Load{OpenSince: []time.Time{slow, slow}, Limit: 3}, false},
		{"a slow job at the limit", true, Load{OpenSince: []time.Time{slow}, Limit: 1}, false},
	} {
		var archive Archive
		if archive.RecordUpload(start, Upload{Failed: c.failed}); archive.HasRoom(now, c.load) != c.want {
			t.Errorf("%s: want %v", c.name, c.want)
		}
	}
}
