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

// findProblems returns the problems with the current build, or with the scenario itself.
func (s scenario) findProblems(previous, current *transcript) (problems []string) {
	switch {
	case len(s.want) == 0:
		return []string{"it wants nothing, so it cannot fail"}
	case s.except != nil && s.except.release != previous.build:
		return []string{fmt.Sprintf("its exception names %s, but the previous release is %s; make it a plain scenario", s.except.release, previous.build)}
	case len(previous.unmetExpectations(s.want, s.never)) > 0:
		return []string{"it does not succeed on the previous release, so it protects nothing"}
	case s.except != nil:
		return s.findExceptionProblems(previous, current)
	}
	for _, problem := range s.regressions(previous, current) {
		problems = append(problems, fmt.Sprintf("unlike %s, the current build %s", previous.build, problem))
	}
	return problems
}

func (s scenario) findExceptionProblems(previous, current *transcript) []string {
	switch e := s.except; {
	case e.reason == "" || len(e.now) == 0:
		return []string{"its exception needs a reason, and the result that is right now"}
	case len(s.regressions(previous, current)) == 0:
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
		name         string
		old, current string // facts, separated by spaces
		except       *exception
		problem      string
	}{
		{"same", "200 a", "200 a", nil, ""},
		{"an added fact", "200", "200 a", nil, ""},
		{"a lost fact", "200 a", "200", nil, "unlike old, the current build lacks: a"},
		{"a forbidden fact", "200", "200 leak", nil, "has: leak"},
		{"the release does not succeed", "502", "200", nil, "protects nothing"},
		{"excepted", "200", "403", corrected, ""},
		{"excepted, with another result", "200", "500", corrected, "lacks: 403"},
		{"excepted without need", "200", "200", corrected, "behaves like old"},
		{"excepted for an earlier release", "403", "403", &exception{release: "older"}, "make it a plain scenario"},
		{"excepted without a reason", "200", "403", &exception{release: "old", now: []string{"403"}}, "needs a reason"},
	} {
		newTranscript := func(build, facts string) *transcript { return &transcript{build: build, facts: strings.Fields(facts)} }
		s := scenario{want: []string{"200"}, never: []string{"leak"}, except: c.except}
		got := strings.Join(s.findProblems(newTranscript("old", c.old), newTranscript("current", c.current)), "\n")
		if (got == "") != (c.problem == "") || !strings.Contains(got, c.problem) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.problem)
		}
	}
}
