package report

import (
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/ops/diagnosis"
)

func TestPrintKeys_AlwaysIdentifiesTheLeader(t *testing.T) {
	for _, c := range []struct {
		otherName string
		width     int
		want      string
	}{
		{"south", 80, "  north\n"},
		{"north", 80, "  north (127.0.0.1:7952)\n"},
		{"north", 0, "  north\n"},
	} {
		view := diagnosis.ClusterStatus{
			Members: []diagnosis.MemberStatus{{Name: c.otherName, ID: "1", Address: "127.0.0.1:7951"}, {Name: "north", ID: "2", Address: "127.0.0.1:7952"}},
			Leaders: []diagnosis.LeaderStatus{{Server: "archive", Leader: "north", ID: "2"}},
		}
		var results []KeysResult
		for _, instance := range fleetOf("gossip gossip gossip") {
			instance.Servers[0].Generation = 1
			instance.Servers[0].KeyPrefix = "5f0c3a1e"
			results = append(results, KeysResult{instance.ResultHeader, groupByKey(instance.Servers, view)})
		}
		var out strings.Builder
		if err := PrintKeys(terminal.Screen{Writer: &out, Width: c.width}, results); err != nil {
			t.Fatal(err)
		}
		if strings.Count(out.String(), c.want) != 3 {
			t.Errorf("at %d columns, want %q in each row of\n%s", c.width, c.want, &out)
		}
	}
}
