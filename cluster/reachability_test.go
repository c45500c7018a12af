package cluster

import (
	"log/slog"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// pingedWithin returns the ids of the members that r wants pinged within a period, if all of them
// respond.
func pingedWithin(r *reachTracker, members []Member, within time.Duration) (ids []string) {
	for range within / time.Second {
		due, _ := r.takeMembersDueForPing(members)
		for _, m := range due {
			ids = append(ids, m.ID)
			r.noteResponse(m, "")
		}
		time.Sleep(time.Second)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

func TestReachTracker_PingsNeighboursAndFailingMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ids []string
		for range 200 {
			ids = append(ids, newID())
		}
		members := membersOf(ids)
		for i := range members {
			members[i].Addr = netip.MustParseAddrPort("10.0.0.1:7946")
		}
		slices.SortFunc(members, compareIDs)
		const self, far = 3, 100 // The neighbours of self wrap around the end of the list.
		members[self].Self = true
		r := new(reachTracker)
		if got := pingedWithin(r, members, 5*time.Minute); len(got) != 2*neighboursPerSide {
			t.Errorf("of 200 members %d are pinged, want %d", len(got), 2*neighboursPerSide)
		}
		r.noteRequestFailure(members[far].ID)
		if got := pingedWithin(r, members, time.Minute); len(got) != 2*neighboursPerSide+1 || !slices.Contains(got, members[far].ID) {
			t.Errorf("after a request to a non-neighbour failed, %d are pinged", len(got))
		}
		if got := pingedWithin(r, members, time.Minute); len(got) != 2*neighboursPerSide {
			t.Errorf("after it has responded, %d are pinged", len(got))
		}
	})
}

func TestLog_LimitsLinesAboutMemberChanges(t *testing.T) {
	var text strings.Builder
	c := &Cluster{log: slog.New(slog.NewTextHandler(&text, nil)), memberLogLimit: new(limitedLogWriter)}
	now := make(map[string]Member)
	for i := range 1000 {
		now[strconv.Itoa(i)] = Member{}
	}
	c.logJoinsAndLeaves(nil, now)
	c.logJoinsAndLeaves(now, nil)
	if got := strings.Count(text.String(), "event=member_"); got != logBurst {
		t.Errorf("%d lines, want %d", got, logBurst)
	}
}
