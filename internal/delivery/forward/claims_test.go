package forward

import (
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
)

func (s *site) newClaims(process string) *claims {
	return &claims{
		marks:      newMarkStore(orthanc.NewClient(&fakeOrthanc{site: s}), process, position{}),
		usesLeases: true, wake: func() {}, noteCrash: func() {}, leasedAt: map[*openOrder]time.Time{},
	}
}

func TestClaims_ASecondOrthancSendsAStudyOnlyIfTheFirstDoesNot(t *testing.T) {
	for _, test := range []struct {
		name, events string // The first Orthanc does this.
		maySend      bool
	}{
		{"the first is sending", "claim", false},
		{"its upload takes longer than a lease", "claim wait renew wait renew", false},
		{"it has crashed", "claim wait wait", true},
		{"it has stopped", "claim stop", true},
		{"its order has ended without a mark", "claim settle wait renew wait renew", true},
		{"it has delivered the study", "claim mark stop", false},
	} {
		inSite(t, true, func(s *site) {
			s.store("a.1")
			first := s.newClaims("first")
			open := &openOrder{study: &study{id: "a"}, changes: []*change{{seq: 1, image: "a.1"}}}
			actions := map[string]func(){
				"claim":  func() { _, _ = first.claim(open) },
				"wait":   func() { s.wait(orthanc.LeaseDuration * 3 / 4) },
				"stop":   first.releaseLeases,
				"settle": func() { first.settle(open) },
				"mark":   func() { _ = first.marks.update("a", func(m *mark) { m.Changes = seqSet{{1, 1}} }) },
				"renew": func() {
					for _, expiring := range first.expiringOrders() {
						_ = first.renew(expiring)
					}
				},
			}
			for event := range strings.FieldsSeq(test.events) {
				actions[event]()
			}
			second := s.newClaims("second")
			if maySend, err := second.claim(open); maySend != test.maySend || second.hasLease(open.study) != maySend || err != nil {
				s.Errorf("%s: the second may send: %t, error %v", test.name, maySend, err)
			}
		})
	}
}
