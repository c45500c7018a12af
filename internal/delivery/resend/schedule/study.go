package schedule

import (
	"cmp"
	"iter"
	"time"
)

// Study describes images of one study that could be sent in one job.
type Study struct {
	Work any // It is the caller's handle, and must not be nil.

	NotBefore time.Time
	IsUntried bool
	// IsUnderWay marks the rest of an untried study that is being sent in parts. It goes before all others.
	IsUnderWay bool
	// DueAt and then Seq, the place in Orthanc's log, say which of two untried studies is the newer one.
	DueAt time.Time
	Seq   int64

	// FailedAt orders the retries. The study whose last failure is the oldest goes first, so all take turns.
	FailedAt time.Time
	// IsPromising marks a study that has failed only once. The latest of them gets every second retry. It need
	// not wait for a whole round of studies that always fail, and soon shows whether smaller jobs help.
	IsPromising bool
	// NeedsLine marks a study whose upload was cut off, which may happen again if it shares the line.
	NeedsLine bool
}

// CompareAge orders untried studies, the oldest first.
func CompareAge(a, b Study) int { return cmp.Or(a.DueAt.Compare(b.DueAt), cmp.Compare(a.Seq, b.Seq)) }

func compareFailures(a, b Study) int {
	return cmp.Or(a.FailedAt.Compare(b.FailedAt), a.NotBefore.Compare(b.NotBefore))
}

// candidates holds the best study of each kind. Its Work is nil if there is none.
type candidates struct{ underWay, newest, oldest, retry, promising Study }

func findCandidates(now time.Time, studies iter.Seq[Study], isAvailable func(Study) bool) (best candidates) {
	for s := range studies {
		offer := func(current *Study, goesFirst bool) {
			if (current.Work == nil || goesFirst) && isAvailable(s) {
				*current = s
			}
		}
		switch {
		case now.Before(s.NotBefore):
		case s.IsUntried:
			offer(&best.newest, CompareAge(s, best.newest) > 0)
			offer(&best.oldest, CompareAge(s, best.oldest) < 0)
			if s.IsUnderWay {
				offer(&best.underWay, CompareAge(s, best.underWay) < 0)
			}
		default:
			offer(&best.retry, compareFailures(s, best.retry) < 0)
			if s.IsPromising {
				offer(&best.promising, compareFailures(s, best.promising) > 0)
			}
		}
	}
	return best
}
