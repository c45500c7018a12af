package resend

import (
	"fmt"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/rules"
	"orthanc-oauth/internal/testkit/testenv"
)

func TestRules_LeftOutImagesFollowOnlyIfTheirOwnPatternsAreUnchanged(t *testing.T) {
	testenv.SkipIfShort(t)
	both := rules.Texts{Match: onlyCT.Match, Exclude: []string{"PatientID=a"}}
	for name, c := range map[string]struct {
		first, second, last rules.Texts
		arrivals            []string
	}{
		"a rule on another tag is added":   {onlyCT, onlyCT, rules.Texts{Match: onlyCT.Match, Exclude: noResearch.Exclude}, []string{"a.CT1", "a.PR1", "a.SR1"}},
		"a rule on another tag is removed": {rules.Texts{Match: onlyCT.Match, Exclude: []string{"PatientID=b"}}, onlyCT, onlyCT, []string{"a.CT1", "a.PR1", "a.SR1"}},
		"their pattern is widened":         {onlyCT, onlyCT, rules.Texts{Match: []string{"ModalitiesInStudy=CT,MR"}}, []string{"a.CT1"}},
		"their exclusion is removed":       {both, both, onlyCT, []string{"a.CT1"}},
		"it is removed between two series": {both, onlyCT, onlyCT, []string{"a.CT1", "a.PR1"}},
	} {
		t.Run(name, func(t *testing.T) {
			withRules(t, c.first, func(m *member) {
				m.receive("a.SR1")
				m.wantArrivals(dueTime)
				m.changeRules(c.second)
				m.receive("a.PR1")
				m.wantArrivals(dueTime)
				m.changeRules(c.last)
				m.receive("a.CT1")
				m.wantArrivals(time.Hour, c.arrivals...)
			})
		})
	}
}

func TestRules_AGrowingStudyCostsAFewReadsForEachSeries(t *testing.T) {
	withRules(t, noResearch, func(m *member) {
		var images []string
		for i := range 40 {
			images = append(images, fmt.Sprint("a.CT", i))
			m.receive(images[i])
			m.wait(stableAge / 2)
		}
		m.wantArrivals(time.Hour, images...)
		m.locked(func() {
			if m.db.tagReads > 6*len(images) {
				m.Errorf("%d series have cost %d reads", len(images), m.db.tagReads)
			}
		})
	})
}
