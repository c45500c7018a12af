package resend

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// wantStudyLabels checks the labels on studies, each in the form "STUDY LABEL" without the hash.
func (s *site) wantStudyLabels(want ...string) {
	s.Helper()
	var got []string
	s.locked(func() {
		for ref := range s.db.studyLabels {
			got = append(got, ref.study+" "+ref.label[:strings.LastIndex(ref.label, "-")])
		}
	})
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		s.Errorf("the studies have the labels %.300s, want %.300s", strings.Join(got, ", "), strings.Join(want, ", "))
	}
}

func TestStudyLabels_FollowTheBacklog(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.fail("a.1", "a.2", "b.1", "c.1", "c.2")
		m.wait(2 * studyLabelInterval)
		m.wantStudyLabels("a unsent", "b unsent", "c unsent")
		m.send("a.1", "b.1")
		m.wait(2 * studyLabelInterval)
		m.wantStudyLabels("a unsent", "c unsent")
		if _, err := m.engine.Drop(m.Context(), Selection{Study: "c"}); err != nil {
			m.Fatal(err)
		}
		m.delete("a.2")
		m.wait(time.Minute)
		m.wantBacklog("lost a.2")
		m.wantStudyLabels()
	})
}

func TestStudyLabels_AreOnlyAView(t *testing.T) {
	for name, shared := range map[string]bool{"own database": false, "shared database": true} {
		t.Run(name, func(t *testing.T) {
			withOrthanc(t, orthancOptions{manual: true, shared: shared}, func(m *member) {
				m.store("b.1")
				m.fail("a.1")
				m.wait(time.Minute)
				m.locked(func() {
					ref := slices.Collect(maps.Keys(m.db.studyLabels))[0]
					m.db.studyLabels = map[labelOnStudy]bool{
						{ref.label, "b"}:                      true,
						{"held-paused-0123456789abcdef", "b"}: true, // A crash or an older build has left it.
						{"unsent-by-hand", "b"}:               true,
					}
				})
				m.wait(2 * localRefreshInterval)
				m.wantStudyLabels("a unsent", "b unsent-by")
				m.resend(Selection{}, 1)
				m.wantArrivals(time.Minute, "a.1")
			})
		})
	}
}

func TestStudyLabels_OrthancsDoNotUndoEachOthersWork(t *testing.T) {
	inSite(t, func(s *site) {
		fleet := s.startFleet(orthancOptions{manual: true}, false)
		var want []string
		for i, study := range numbered("s%d", 30) {
			fleet[i%len(fleet)].fail(study + ".1")
			s.wait(time.Duration(i) * 70 * time.Millisecond) // The failures fall on all phases of the refreshes.
			want = append(want, study+" unsent")
		}
		s.wait(time.Minute)
		s.wantStudyLabels(want...)
		fleet[0].kill()
		fleet[1].resend(Selection{}, len(want))
		s.wait(5 * time.Minute)
		s.wantStudyLabels()
		var writes int
		if s.locked(func() { writes = s.db.studyLabelWrites }); writes > 3*len(want) {
			s.Errorf("%d writes for %d studies", writes, len(want))
		}
	})
}
