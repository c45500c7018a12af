package report

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/chaos/history"
)

// exampleRun returns a run with failures caused by the product and by a fault.
func exampleRun(backend string) Run {
	return Run{
		Backend: backend, Seed: 7, Started: time.Unix(0, 0), Duration: 400, Lifetime: 45,
		Versions: map[string]string{"orthanc-oauth": "1.2.3", "orthanc": "1.10.1+dfsg-2+deb12u1"}, Hardware: "2 cores",
		Faults: 4, Extra: 1, MostExtra: 1, Acquisitions: 3, Requests: 5,
		Transfers: map[string]Tally{"stow": {Count: 30, Failed: 21, Ours: 1, Median: 0.5, Stall: Stall{Seconds: 1.25, At: 60, During: "kill <node>"}}},
		Controls:  map[string]Tally{"stow": {Count: 9, Failed: 2, Median: 0.4, Stall: Stall{Seconds: 0.75}}},
		Excused:   map[history.Verdict]int{history.Excused: 2, history.Unanswered: 6, history.Unreached: 3, history.Unlendable: 4, history.Recovering: 5},
		Quiet:     Quiet{Seconds: 60, Acquisitions: 6, PerPeriod: 3},
		Kinds:     []Kind{{Name: "kill <one>", Rows: "1-3", Count: 4, Failed: 2, Ours: 1, Acquisitions: 3, Extra: 1, Stall: 1.25}},
	}
}

func TestReport_PutsTheBackendsSideBySide(t *testing.T) {
	r := Report{Runs: map[string]Run{"gossip": exampleRun("gossip"), "memory": exampleRun("memory")}}
	text := r.renderMarkdown()
	for _, want := range []string{
		"| Faults injected | 4 | not run | 4 |",
		"| **Failed transfers** | **21** | not run | **21** |",
		"| … Orthanc down | 8 | not run | 8 |",
		"| … network fault | 3 | not run | 3 |",
		"| … no provider | 4 | not run | 4 |",
		"| … waiting to retry | 5 | not run | 5 |",
		"| … unexplained | 1 | not run | 1 |",
		"| Transfers without OAuth | 9 | not run | 9 |",
		"| **Failed transfers without OAuth** | **2** | not run | **2** |",
		"| Unnecessary tokens per fault | 0.25 | not run | 0.25 |",
		"| Longest delay of a transfer (s) | 1.25 | not run | 1.25 |",
		"| Longest delay of a transfer without OAuth (s) | 0.75 | not run | 0.75 |",
		"\nMeasured with version 1.2.3 and Orthanc 1.10.1 on 2 cores.\n",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing in:\n%s", want, text)
		}
	}
}

func TestRun_TableHasOnlyItsOwnColumn(t *testing.T) {
	if text := strings.Join(strings.Fields(exampleRun("redis").Table()), " "); !strings.HasPrefix(text, "Backend redis Faults injected 4 Transfers ") {
		t.Errorf("got\n%s", text)
	}
}

func TestReport_NamesTheBackendsIfTheirSubjectsDiffer(t *testing.T) {
	newer := exampleRun("redis")
	newer.Versions["orthanc-oauth"] = "1.3.0"
	text := Report{Runs: map[string]Run{"gossip": exampleRun("gossip"), "redis": newer}}.renderMarkdown()
	for _, want := range []string{"`gossip` was measured with version 1.2.3 ", "`redis` was measured with version 1.3.0 "} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing in:\n%s", want, text)
		}
	}
}

func TestSubject_NamesTheVersionOfTheCheckoutAndTheMachine(t *testing.T) {
	checkout := t.TempDir()
	if err := os.WriteFile(filepath.Join(checkout, "VERSION"), []byte("9.9.9\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	want := "version 9.9.9 on " + Hardware()
	if got, err := Subject(filepath.Join(checkout, "docs")); err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestReport_KeepsTheOtherBackendsOfEarlierRuns(t *testing.T) {
	pageDir := writePage(t, "# Figures\n<!-- make chaos: generated -->\nold\n<!-- end of make chaos -->\nrest\n")
	dir := filepath.Join(t.TempDir(), "docs")
	if err := os.Rename(pageDir, ContributorFolder(dir)); err != nil {
		t.Fatal(err)
	}
	for _, backend := range []string{"gossip", "redis"} {
		r, err := Load(dir)
		if err != nil {
			t.Fatal(err)
		}
		r.Runs[backend] = exampleRun(backend)
		if err := r.Write(dir); err != nil {
			t.Fatal(err)
		}
	}
	r, err := Load(dir)
	if err != nil || len(r.Runs) != 2 {
		t.Fatalf("%d runs: %v", len(r.Runs), err)
	}
	raw, err := os.ReadFile(filepath.Join(ContributorFolder(dir), Page))
	if text := string(raw); err != nil || !strings.HasPrefix(text, "# Figures\n") || !strings.HasSuffix(text, "\nrest\n") || strings.Contains(text, "old") || !strings.Contains(text, "| Faults injected | 4 | 4 | not run |") {
		t.Errorf("%v\n%s", err, text)
	}
}

// writePage writes text as the page of figures in a temporary folder and returns the folder.
func writePage(t *testing.T, text string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, Page), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestSection_RefusesAPageWithoutItsMarkers(t *testing.T) {
	const text = "<!-- suite bench: generated -->\n<!-- end of suite scale -->\n"
	dir := writePage(t, text)
	if err := Section(dir, "suite bench", "new"); err == nil {
		t.Error("the rest of the page would be lost")
	}
	if raw, err := os.ReadFile(filepath.Join(dir, Page)); err != nil || string(raw) != text {
		t.Errorf("%v\n%s", err, raw)
	}
}

func TestSubsection_KeepsTheOtherPieces(t *testing.T) {
	const head, tail = "# Figures\n<!-- suite bench: generated -->\n", "<!-- end of suite bench -->\nrest\n"
	dir := writePage(t, head+tail)
	for _, piece := range [][2]string{{"start", "old\n"}, {"start-limited", "second\n"}, {"start", "first\n"}} {
		if err := Subsection(dir, "suite bench", piece[0], piece[1]); err != nil {
			t.Fatal(err)
		}
	}
	const want = head +
		"<!-- suite bench, start: generated -->\nfirst\n<!-- end of suite bench, start -->\n" +
		"<!-- suite bench, start-limited: generated -->\nsecond\n<!-- end of suite bench, start-limited -->\n" + tail
	if raw, err := os.ReadFile(filepath.Join(dir, Page)); err != nil || string(raw) != want {
		t.Errorf("%v\n%s", err, raw)
	}
}

func TestReport_RefusesABrokenFile(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "chaos"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "chaos", "report.json"), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(dir); err == nil {
		t.Error("figures of other backends would be overwritten")
	}
}
