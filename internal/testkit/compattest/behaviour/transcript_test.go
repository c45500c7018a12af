package behaviour

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
)

// A transcript records the results of one run of a scenario. It is safe for concurrent use.
type transcript struct {
	build string

	mu    sync.Mutex
	facts []string // compared between builds
	notes []string // wording and logs, which may change; checked only against want and never
}

func (tr *transcript) addFact(fact string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if !slices.Contains(tr.facts, fact) {
		tr.facts = append(tr.facts, fact)
	}
}

func (tr *transcript) addNote(note string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.notes = append(tr.notes, strings.TrimSpace(note))
}

func (tr *transcript) String() string {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return strings.Join(slices.Concat(tr.facts, tr.notes), "\n") + "\n"
}

// unmetExpectations returns the expectations that the transcript does not meet.
func (tr *transcript) unmetExpectations(want, never []string) (problems []string) {
	text := tr.String()
	for _, part := range want {
		if !strings.Contains(text, part) {
			problems = append(problems, "lacks: "+part)
		}
	}
	for _, part := range never {
		if strings.Contains(text, part) {
			problems = append(problems, "has: "+part)
		}
	}
	return problems
}

// regressions returns the ways in which the current build falls short of a released build on which
// the scenario succeeds.
func (s scenario) regressions(released, current *transcript) []string {
	problems := current.unmetExpectations(s.want, s.never)
	if s.timed {
		return problems
	}
	for _, fact := range released.facts {
		if !slices.Contains(current.facts, fact) && !slices.Contains(s.want, fact) {
			problems = append(problems, "lacks: "+fact)
		}
	}
	return problems
}

// findProblems returns the problems with the current build, or with the scenario itself. The
// transcripts of the released builds come oldest first.
func (s scenario) findProblems(released []*transcript, current *transcript) (problems []string) {
	if len(s.want) == 0 {
		return []string{"it wants nothing, so it cannot fail"}
	}
	succeeded := slices.DeleteFunc(slices.Clone(released), func(tr *transcript) bool { return len(tr.unmetExpectations(s.want, s.never)) > 0 })
	if len(succeeded) == 0 {
		return []string{"it succeeds on no released build, so it protects nothing"}
	}
	// If the released builds differ, the newest one decides.
	reference := succeeded[len(succeeded)-1]
	if s.except != nil {
		return s.findExceptionProblems(reference, current)
	}
	for _, problem := range s.regressions(reference, current) {
		problems = append(problems, fmt.Sprintf("unlike %s, the current build %s", reference.build, problem))
	}
	return problems
}

func (s scenario) findExceptionProblems(reference, current *transcript) []string {
	switch e := s.except; {
	case e.reason == "" || len(e.now) == 0:
		return []string{"its exception needs a reason, and the result that is right now"}
	case e.release != reference.build:
		return []string{fmt.Sprintf("its exception names %s, but the newest released build on which it succeeds is %s", e.release, reference.build)}
	case len(s.regressions(reference, current)) == 0:
		return []string{fmt.Sprintf("the current build behaves like %s, although its exception says: %s", e.release, e.reason)}
	}
	return s.except.findViolations(current)
}

// findViolations returns the ways in which the current build lacks the corrected result.
func (e *exception) findViolations(current *transcript) (problems []string) {
	for _, problem := range current.unmetExpectations(e.now, nil) {
		problems = append(problems, "contrary to its exception, the current build "+problem)
	}
	return problems
}

func TestFindProblems(t *testing.T) {
	corrected := &exception{release: "old", reason: "it was wrong", now: []string{"403"}}
	for _, c := range []struct {
		name              string
		old, new, current string // facts, separated by spaces
		except            *exception
		problem           string
	}{
		{"same", "200 a", "200 a", "200 a", nil, ""},
		{"an added fact", "200", "200", "200 a", nil, ""},
		{"a lost fact", "200 a", "200 a", "200", nil, "unlike new, the current build lacks: a"},
		{"a forbidden fact", "200", "200", "200 leak", nil, "has: leak"},
		{"the newer release decides", "200 a", "200 b", "200 b", nil, ""},
		{"only the older release succeeds", "200", "502", "502", nil, "unlike old, the current build lacks: 200"},
		{"no release succeeds", "502", "502", "200", nil, "no released build"},
		{"excepted", "200", "403", "403", corrected, ""},
		{"excepted, with another result", "200", "403", "500", corrected, "lacks: 403"},
		{"excepted without need", "200", "403", "200", corrected, "behaves like old"},
		{"excepted for the wrong release", "200", "200", "403", corrected, "succeeds is new"},
		{"excepted without a reason", "200", "403", "403", &exception{release: "old", now: []string{"403"}}, "needs a reason"},
	} {
		newTranscript := func(build, facts string) *transcript { return &transcript{build: build, facts: strings.Fields(facts)} }
		s := scenario{want: []string{"200"}, never: []string{"leak"}, except: c.except}
		got := strings.Join(s.findProblems([]*transcript{newTranscript("old", c.old), newTranscript("new", c.new)}, newTranscript("current", c.current)), "\n")
		if (got == "") != (c.problem == "") || !strings.Contains(got, c.problem) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.problem)
		}
	}
}
