package week

import (
	"reflect"
	"slices"
	"testing"
)

func TestNewPlans_ASeedRepeatsItsWeek(t *testing.T) {
	first := NewPlans(7)
	if !reflect.DeepEqual(first, NewPlans(7)) {
		t.Error("one seed gives two weeks")
	}
	if reflect.DeepEqual(first, NewPlans(8)) {
		t.Error("two seeds give the same week")
	}
}

func TestNewPlans_EverySeedHasTheSituationsThatHaveHarmedSites(t *testing.T) {
	situations := map[string]func(Plan, Event, Study) bool{
		"dcmsend sends during a restart":  func(_ Plan, e Event, s Study) bool { return e.Kind == Restart && s.UsesDCMSend },
		"storescu sends during a restart": func(_ Plan, e Event, s Study) bool { return e.Kind == Restart && !s.UsesDCMSend },
		"600 images meet slow failures":   func(_ Plan, e Event, s Study) bool { return e.Kind == SlowFailures && len(s.ImageBytes) == 600 },
		"a large file waits on PostgreSQL while an archive hangs": func(p Plan, e Event, s Study) bool {
			return p.Orthancs > 1 && e.Kind == HangAndRestart && slices.Max(s.ImageBytes) > 50_000_000
		},
	}
	for seed := range uint64(100) {
		found := map[string]bool{}
		kills := 0
		for _, plan := range NewPlans(seed) {
			for _, event := range plan.Events {
				if event.Kind == Kill {
					kills++
				}
				for name, matches := range situations {
					found[name] = found[name] || slices.ContainsFunc(event.Studies, func(s Study) bool { return matches(plan, event, s) })
				}
			}
		}
		for name := range situations {
			if !found[name] {
				t.Errorf("seed %d lacks this situation: %s", seed, name)
			}
		}
		if kills != 1 {
			t.Errorf("seed %d has %d kills, want 1", seed, kills)
		}
	}
}
