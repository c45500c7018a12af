package report

import (
	"errors"
	"regexp"
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/util/hint"
)

func statusOf(name string, situation ...diagnosis.Notice) StatusResult {
	return StatusResult{
		URL: "http://" + name + ":8042", Self: peerNamed(name),
		Status: &diagnosis.Status{Status: diagnosis.Healthy, Instance: name, Situation: situation},
	}
}

func TestPrintStatus_ShowsEachProblemOnceAtTheInstanceThatHasIt(t *testing.T) {
	outage := diagnosis.Notice{Kind: diagnosis.NoticeCannotSend, Text: "Cannot send to pacs.", ListCommand: hint.Command{"unsent", "--server", "pacs"}}
	trouble := diagnosis.DescribePeerTrouble([]doctor.Peer{peerNamed("north"), peerNamed("west")})
	offline := func(since string) diagnosis.Notice {
		return diagnosis.Notice{Kind: diagnosis.NoticePeerOffline, Text: "east has been offline since " + since, Peers: []doctor.Peer{offlineEast}}
	}
	missing := diagnosis.Notice{Kind: diagnosis.NoticePeerMissing, Text: "No response from east:7946.", Peers: []doctor.Peer{{Name: "east:7946", Address: offlineEast.Address}}}
	for _, width := range []int{0, 80} {
		var text strings.Builder
		instances := []StatusResult{statusOf("south", trouble, missing), statusOf("north", outage, offline("1:01")), statusOf("centre", trouble, offline("1:02"))}
		if err := PrintStatus(connected(&text, width, "south", "north", "centre"), instances); err != nil {
			t.Fatal(err)
		}
		out := unwrapped(text.String())
		for part, want := range map[string]int{
			"west needs attention": 1, "attention": 1, "north, west": 0, "east": 1, "On: http://south": 0,
			"orthanc-oauth unsent --server pacs http://north:8042": 1,
		} {
			if got := strings.Count(out, part); got != want {
				t.Errorf("at %d columns, %q appears %d times, want %d:\n%s", width, part, got, want, &text)
			}
		}
	}
}

func TestPrintStatus_DoesNotCallAnInstanceOfflineThatExplainsItsIsolation(t *testing.T) {
	east := statusOf("east", diagnosis.Notice{Level: diagnosis.LevelOK, Text: "All is well."})
	east.Status.Backend.State = "alone"
	north := statusOf("north", diagnosis.Notice{Kind: diagnosis.NoticePeerOffline, Text: "east is offline.", Peers: []doctor.Peer{offlineEast}}, diagnosis.Notice{Text: "A problem."})
	var out strings.Builder
	if err := PrintStatus(terminal.Screen{Writer: &out, Width: 80}, []StatusResult{east, north}); err != nil {
		t.Fatal(err)
	}
	if _, rest, _ := strings.Cut(out.String(), "All is well."); strings.Contains(out.String(), "offline") || !strings.Contains(rest, "A problem.") {
		t.Error(out.String())
	}
}

// Instances describe their lost entries in the same words, but the older entry needs a longer period.
func TestVerifyCommand_OfEachInstanceKeepsItsPeriod(t *testing.T) {
	var statuses []StatusResult
	var lists []UnsentResult
	for i, c := range []struct{ name, period string }{{"east", "2d"}, {"north", "9d"}, {"west", "3d"}} {
		commands := []hint.Command{{"verify", "pacs", "--since", c.period}, {"unsent", "acknowledge", "--all"}}
		status := statusOf(c.name, diagnosis.Notice{Kind: diagnosis.NoticeLost, Text: "Images are lost.", Advice: "find them", Commands: commands})
		status.URL = "http://" + c.name
		statuses = append(statuses, status)
		entry := diagnosis.UnsentStudy{State: resend.StateLost, Advice: "find them", Commands: commands, AgeSeconds: []int64{1, 8, 2}[i] * 86400}
		lists = append(lists, UnsentResult{ResultHeader: status.ResultHeader, Studies: []unsentStudy{{UnsentStudy: entry}}})
	}
	var status, list strings.Builder
	if err := errors.Join(PrintStatus(connected(&status, 200, "east", "north", "west"), statuses), PrintUnsent(connected(&list, 200, "east", "north", "west"), lists, false)); err != nil {
		t.Fatal(err)
	}
	acknowledgesNorth := regexp.MustCompile(`acknowledge.*http://north`)
	for _, out := range []string{status.String(), list.String()} {
		if before := acknowledgesNorth.Split(out, 2)[0]; !strings.Contains(before, "--since 9d http://north") {
			t.Errorf("north is acknowledged before its period is checked:\n%s", out)
		}
	}
}

func TestPrintUnsent_SaysOnceThatTheListIsEmptyAndNamesTheOnlyServer(t *testing.T) {
	for want, servers := range map[string][]string{"verify pacs": {"pacs"}, "verify SERVER": {"pacs", "cloud"}} {
		for _, width := range []int{0, 80} {
			var result UnsentResult
			for _, name := range servers {
				result.Situation = append(result.Situation, diagnosis.Notice{Kind: diagnosis.NoticeUpToDate, NoneWaiting: true, Servers: []string{name}, Text: "No study is waiting for " + name + "."})
			}
			var text strings.Builder
			if err := PrintUnsent(terminal.Screen{Writer: &text, Width: width}, []UnsentResult{result}, false); err != nil {
				t.Fatal(err)
			}
			if out := unwrapped(text.String()); !strings.Contains(out, want) || !strings.Contains(out, "unsent studies are known") || strings.Contains(out, "is waiting") {
				t.Errorf("at %d columns, want %q in\n%s", width, want, &text)
			}
		}
	}
}
