package report

import (
	"fmt"
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/util/hint"
)

func TestPrintStatus_FitsThreeInstancesOnOneScreen(t *testing.T) {
	instances := fleetOf("redis redis redis")
	for i, instance := range instances {
		instance.Status.Status = diagnosis.Degraded
		instance.Status.Backend.State = "unreachable"
		instance.Status.OtherReasons = []string{"redis: unreachable"}
		instance.Status.Situation = []diagnosis.Notice{
			{Kind: diagnosis.NoticeUpToDate, NoneWaiting: true, Level: diagnosis.LevelOK, Servers: []string{"archive"}, Text: fmt.Sprintf("No study is waiting for archive on this instance; the last upload was %d s ago.", i)},
			{Kind: diagnosis.NoticeForwardOff, Level: diagnosis.LevelOK, Text: "Forward is off for archive."},
		}
	}
	out := printStatusAt(t, 80, instances)
	_, afterGoodNews, _ := strings.Cut(out, "Forward is off")
	if strings.Count(out, "\n") > screenLines || strings.Count(out, "No study is waiting") != 1 || !strings.Contains(afterGoodNews, "Redis: unreachable") {
		t.Error(out)
	}
	if strings.Contains(out, "shared") {
		t.Errorf("Redis is down:\n%s", out)
	}
}

func TestPrintStatus_EndsWithOneVerdictForSeveralInstances(t *testing.T) {
	mixed := fleetOf("gossip down gossip")
	mixed[0].Status.Status = diagnosis.Unhealthy
	for want, instances := range map[string][]StatusResult{
		"All 3 instances are healthy.": fleetOf("gossip gossip gossip"),
		"Both instances are healthy.":  fleetOf("redis redis"),
		"1 instance is healthy. http://127.0.0.1:8051 is unhealthy. Could not check http://127.0.0.1:8052 (no answer).": mixed,
	} {
		for _, width := range []int{60, 80} { // The narrow screen leaves out a column, and says so.
			if got := lastParagraph(printStatusAt(t, width, instances)); got != want {
				t.Errorf("at %d columns, got %q, want %q", width, got, want)
			}
		}
	}
}

func TestPrintStatus_KeepsTheNumberOfTokenRequests(t *testing.T) {
	for words, want := range map[string]string{"gossip": "417 (1251 without sharing)", "gossip gossip gossip": "peer    417\n"} {
		if out := printStatusAt(t, 80, fleetOf(words)); !strings.Contains(out, want) || !strings.Contains(unwrapped(out), "archive: can be shared with") {
			t.Errorf("want %q in\n%s", want, out)
		}
	}
	if out := printStatusAt(t, 0, fleetOf("gossip")); !strings.Contains(out, "417 (1251 without sharing), since 2026-12-27") {
		t.Errorf("a pipe gets\n%s", out)
	}
}

func TestPrintStatus_PrintsEachCommandOnceForEachInstance(t *testing.T) {
	resend := []hint.Command{{"resend", "pacs"}}
	list := hint.Command{"unsent", "--server", "pacs"}
	situation := []diagnosis.Notice{
		{Kind: diagnosis.NoticeCannotSend, Text: "Studies wait.", Advice: "resend them", Commands: resend, ListCommand: list},
		{Kind: diagnosis.NoticeHeld, Text: "Studies are held.", Advice: "decide", ListCommand: list},
		{Kind: diagnosis.NoticeUnchecked, Text: "Some are unchecked.", Advice: "compare", Commands: resend},
	}
	for _, width := range []int{0, 200} {
		east, west := statusOf("east", situation...), statusOf("west", situation[2])
		var out strings.Builder
		if err := PrintStatus(connected(&out, width, east.URL, west.URL), []StatusResult{east, west}); err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{"resend pacs " + east.URL, "resend pacs " + west.URL, "unsent --server pacs", "compare (see the resend command above)"} {
			if strings.Count(out.String(), want) != 1 {
				t.Errorf("want %q once in\n%s", want, out.String())
			}
		}
	}
}
