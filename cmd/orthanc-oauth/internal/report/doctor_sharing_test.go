package report

import (
	"strconv"
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/doctor"
)

// resultsWithTokens returns a passed report for each word of tokens. A word is KEY:TOKEN, "old" for
// an instance that lists no tokens, or "down" for one that does not respond.
func resultsWithTokens(tokens string) (results []DoctorResult) {
	for i, word := range strings.Fields(tokens) {
		result := DoctorResult{URL: "orthanc-" + strconv.Itoa(i), Report: &doctor.Report{OK: true}}
		switch key, id, hasToken := strings.Cut(word, ":"); {
		case hasToken:
			result.SharedTokens = []doctor.SharedToken{{Server: "pacs", KeyPrefix: key, TokenID: id}}
		case word == "down":
			result.Report = nil
			result.Error = "no response"
		}
		results = append(results, result)
	}
	return results
}

func TestWarnAboutSeparateTokens(t *testing.T) {
	for name, c := range map[string]struct {
		first, second string
		wantNotes     int
	}{
		"shared":                       {"a:1 a:1", "", 0},
		"other credentials":            {"a:1 b:2", "", 0},
		"an older instance":            {"a:1 old down", "", 0},
		"a renewal":                    {"a:1 a:2", "a:2 a:2", 0},
		"two renewals":                 {"a:1 a:2", "a:3 a:2", 0},
		"an instance stops in between": {"a:1 a:2", "a:1 down", 0},
		"separate":                     {"a:1 a:2", "a:1 a:2", 2},
		"one of three is separate":     {"a:1 a:1 a:2", "a:1 a:1 a:2", 3},
		"the last is not involved":     {"a:1 a:2 b:3", "a:1 a:2 b:3", 2},
	} {
		t.Run(name, func(t *testing.T) {
			results := resultsWithTokens(c.first)
			WarnAboutSeparateTokens(results, func() []DoctorResult {
				if c.second == "" {
					t.Fatal("the reports were fetched again without a reason")
				}
				return resultsWithTokens(c.second)
			})
			var out strings.Builder
			if err := PrintDoctor(&out, results, ASCIIMarks); err != nil {
				t.Fatal(err)
			}
			notes := strings.Count(out.String(), "not shared with")
			if notes != c.wantNotes || strings.Contains(out.String(), "do not share their tokens") != (c.wantNotes > 0) || !results[0].Succeeded() {
				t.Errorf("want %d notes and no failure in\n%s", c.wantNotes, &out)
			}
		})
	}
}
