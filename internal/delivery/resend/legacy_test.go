package resend

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"
)

// storeLegacyList stores a list as commit db827ff wrote it. Virtual time begins in the year 2000.
func (s *site) storeLegacyList(jobs ...string) {
	s.db.properties[""] = map[int]string{legacyProperty: "[" + strings.Join(jobs, ",") + "]"}
}

func legacyEntry(job, server string, refused bool, resources ...string) string {
	return fmt.Sprintf(`{"job":%q,"server":%q,"resources":%s,"began":"2000-01-01T00:00:01Z","failed":"2000-01-01T00:00:02Z","refused":%v}`,
		job, server, encodeJSON(resources), refused)
}

func TestLegacy_ListIsMigratedWhole(t *testing.T) {
	for name, options := range map[string]orthancOptions{"newest": {}, "Debian 12": {dicomWeb: "1.7", noLabels: true}} {
		t.Run(name, func(t *testing.T) {
			inSite(t, func(s *site) {
				s.store("a.1", "a.2", "b", "refused", "open", "removed")
				s.wait(time.Minute)
				s.store("a.3", "restored")
				s.storeLegacyList(
					legacyEntry("1", "pacs", false, "a", "b.1", "deleted", "restored"),
					legacyEntry("2", "pacs", true, "refused", "b"),
					`{"job":"3","server":"alias","resources":["open"],"began":"2000-01-01T00:00:03Z","failed":"0001-01-01T00:00:00Z","refused":false}`,
					legacyEntry("4", "gone", false, "removed"),
				)
				m := s.start(options).restartAfter((*member).kill)
				m.wantBacklog("waiting a.1 a.2", "migrated a.3", "waiting b.1", "lost 1 jobs", "waiting restored.1",
					"migrated refused.1", "waiting open.1", "server_removed removed.1")
				m.resend(Selection{}, 4)
				m.wantArrivals(longWait, "a.1", "a.2", "b.1", "open.1", "restored.1")
				m.resend(Selection{Job: "2"}, 1)
				m.wantArrivals(time.Second, "refused.1")
				m.restartAfter((*member).stop).wantBacklog("migrated a.3", "lost 1 jobs", "server_removed removed.1")
			})
		})
	}
}

func TestLegacy_IntactPartOfADamagedListIsMigrated(t *testing.T) {
	const good = `{"job": "1", "server": "pacs", "resources": ["a"], "failed": "2999-01-01T00:00:00Z"}`
	for damaged, warnings := range map[string]int{
		`null, {"job": "0", "server": "pacs"}, {"job": "0", "server": "../..", "resources": ["b"]}`: 0,
		`{"job": "0", "server": "pacs", "resources": 7}`:                                            1,
	} {
		inSite(t, func(s *site) {
			s.store("a", "b")
			s.storeLegacyList(damaged, good)
			m := s.start(orthancOptions{})
			m.wantArrivals(longWait, "a.1")
			if n := m.logged("may be incomplete"); n != warnings {
				m.Errorf("%d warnings, want %d", n, warnings)
			}
		})
	}
}

// Versions 1.1.0 to 1.9.4 left a copy of the backlog in the list at each stop.
func TestLegacy_ACopyOfTheBacklogIsNotImported(t *testing.T) {
	inSite(t, func(s *site) {
		s.store("dropped", "a")
		s.storeLegacyList(legacyEntry("exported-0", "pacs", false, "dropped.1"), legacyEntry("1", "pacs", false, "a"))
		m := s.start(orthancOptions{manual: true})
		m.wantBacklog("waiting a.1")
		m.stop()
		if list := m.db.properties[""][legacyProperty]; list != "[]" {
			m.Errorf("the stop has left the list %s", list)
		}
	})
}

func encodeJSON(value any) []byte {
	text, _ := json.Marshal(value) // The values of these tests consist of strings, numbers and times.
	return text
}
