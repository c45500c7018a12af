package week

import (
	"slices"
	"strings"
	"testing"
)

func TestJudge(t *testing.T) {
	usual := Counts{Repeated: 10, Jobs: 100, JobsAfterSlowFailures: 34, TokenRequests: 20}
	for name, c := range map[string]struct {
		candidate, reference Counts
		want                 []string // These counts must be named, and no others.
	}{
		"equal counts":                      {usual, usual, nil},
		"lower counts":                      {Counts{}, usual, nil},
		"one missing image":                 {Counts{Missing: 1}, usual, []string{"images missing"}},
		"the reference misses more":         {Counts{Missing: 1}, Counts{Missing: 20}, []string{"images missing"}},
		"the reference holds more":          {Counts{Held: 1}, Counts{Held: 20}, []string{"images held"}},
		"only the reference fails":          {Counts{}, Counts{Missing: 5, Held: 1, Listed: 1, Blocked: 9}, nil},
		"the reference loses whole studies": {Counts{Jobs: 85}, Counts{Missing: 110, Jobs: 53}, nil},
		"one more listed image":             {Counts{Listed: 3}, Counts{Listed: 2}, []string{"images still listed"}},
		"as many listed and blocked images": {Counts{Listed: 2, Blocked: 9}, Counts{Listed: 2, Blocked: 9}, nil},
		"one blocked image":                 {Counts{Blocked: 1}, usual, []string{"images blocked by the other archive"}},
		"all margins are used up":           {Counts{Repeated: 75, Jobs: 130, JobsAfterSlowFailures: 50, TokenRequests: 40}, usual, nil},
		"all margins are exceeded by one": {
			Counts{Repeated: 76, Jobs: 131, JobsAfterSlowFailures: 51, TokenRequests: 41},
			usual,
			[]string{"images uploaded again", "jobs", "jobs after slow 504s", "token requests"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			var got []string
			if err := Judge(Result{"new", c.candidate}, Result{"old", c.reference}); err != nil {
				for line := range strings.Lines(err.Error()) {
					count, _, _ := strings.Cut(line, ":")
					got = append(got, count)
				}
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("the judge names %q, want %q", got, c.want)
			}
		})
	}
}

func TestTable_ShowsEachCountUnderItsBuild(t *testing.T) {
	table := Table(Result{"new", Counts{JobsAfterSlowFailures: 600}}, Result{"old", Counts{JobsAfterSlowFailures: 34}})
	for _, want := range []string{"| old | new | limit |", "| jobs after slow 504s | 34 | 600 | 50 |"} {
		if !strings.Contains(strings.Join(strings.Fields(table), " "), want) {
			t.Errorf("the table lacks %q:\n%s", want, table)
		}
	}
}
