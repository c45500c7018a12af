package transfers

import (
	"testing"

	"orthanc-oauth/internal/app/problem"
)

func TestHealth_ReportsTheCauseThatStillApplies(t *testing.T) {
	fails := func(f problem.Trouble, upload bool) func(*archiveHealth) {
		f.Half = problem.Archive
		return func(h *archiveHealth) { h.recordFailure(&f, upload) }
	}
	full, down := fails(problem.Trouble{Cause: "full"}, true), fails(problem.Trouble{Code: problem.CodeConnection, Cause: "down"}, true)
	hangs, bad := fails(problem.Trouble{Code: problem.CodeTimeout, Cause: "hangs"}, true), fails(problem.Trouble{OfImages: true, Cause: "bad"}, true)
	slow := fails(problem.Trouble{Code: problem.CodeTimeout, Cause: "slow"}, false)
	late := fails(problem.Trouble{Code: problem.CodeCredentials, Remote: 401, Passing: true, Cause: "late"}, true)
	query, stored := (*archiveHealth).recordResponse, func(h *archiveHealth) { h.recordResponse(); h.recordSuccess(true) }
	type sequence = []func(*archiveHealth)
	for name, c := range map[string]struct {
		sequence sequence
		cause    string
	}{
		"full, and it answers queries":  {sequence{full, query}, "full"},
		"hangs over uploads only":       {sequence{hangs, query}, "hangs"},
		"was down, and answers queries": {sequence{down, query}, ""},
		"full, then down":               {sequence{full, down}, "down"},
		"down, then full":               {sequence{down, full}, "full"},
		"full, down, and back":          {sequence{full, down, query}, "full"},
		"a query was slow":              {sequence{slow, query}, ""},
		"recovered":                     {sequence{full, stored}, ""},
		"bad studies between good ones": {sequence{bad, bad, stored, bad, bad}, ""},
		"only bad ones":                 {sequence{bad, bad, bad}, "bad"},
		"no upload can be repeated":     {sequence{late, late, late}, "late"},
	} {
		var h archiveHealth
		for _, step := range c.sequence {
			step(&h)
		}
		if got := h.statusLocked().Cause; got != c.cause {
			t.Errorf("%s: got %q, want %q", name, got, c.cause)
		}
	}
}

func TestHealth_UploadFailureAdvisesSendingAStudy(t *testing.T) {
	const advice = "free some space there"
	const extended = advice + "; then send a study: only that clears this message"
	var h archiveHealth
	h.recordFailure(archiveProblem("full", advice), true)
	for range 2 { // Reading the status must not change the stored problem.
		if s := h.statusLocked(); s.Hint != advice || s.Do != extended || s.Problem.Help() != extended || s.Reason != "" {
			t.Errorf("%+v", s)
		}
	}
}
