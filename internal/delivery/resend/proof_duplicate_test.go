package resend

import (
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
)

// reportDuplicates makes the archive call all images duplicates. With asSuccess, the proxy has
// counted them as stored, as it does if an earlier upload may have stored them.
func (s *site) reportDuplicates(asSuccess bool) {
	s.respond(func(instances []string) *upload.Result {
		result := &upload.Result{Failed: !asSuccess, Images: map[dicomweb.Image]upload.Outcome{}}
		for _, id := range instances {
			result.Images[dicomweb.Image{ID: id}] = upload.OutcomeDuplicate
		}
		if asSuccess {
			result.Confirmed = len(instances)
		}
		return result
	})
}

func TestProof_ADuplicateDoesNotClearAnImageWhoseUIDIsShared(t *testing.T) {
	for name, send := range map[string]func(*member){
		"a resend":     func(m *member) { m.resend(Selection{}, 1) },
		"a user's job": func(m *member) { m.send("a") },
	} {
		t.Run(name, func(t *testing.T) {
			for _, asSuccess := range []bool{false, true} {
				withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
					m.send("a-twin.1")
					m.fail("a.1", "a.2")
					m.reportDuplicates(asSuccess)
					send(m)
					m.wait(time.Minute)
					m.wantBacklog("refused a.1")
					if entries := m.engine.List(m.Context()); len(entries) == 1 && !strings.Contains(entries[0].Cause.Text, CauseSharedUID.Text) {
						m.Errorf("the cause is %q", entries[0].Cause)
					}
				})
			}
		})
	}
}

func TestProof_ADuplicateDoesNotConfirmTwoImagesOfOneUpload(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.reportDuplicates(true)
		m.send("a.1", "a-twin.1", "a.2")
		m.wantBacklog("refused a.1", "refused a-twin.1")
	})
}

// holdCorrection delivers a study, and then sends it again under another patient to an archive that keeps the first.
func (m *member) holdCorrection() {
	m.Helper()
	m.send("a-twin.1")
	m.reportDuplicates(false)
	m.send("a.1")
	m.wantBacklog("refused a.1")
}

func TestProof_HoldsACorrectedImageWhateverBecomesOfTheOtherOne(t *testing.T) {
	for name, event := range map[string]func(*member) *member{
		"nothing else": func(m *member) *member { return m },
		"a stop":       func(m *member) *member { return m.restartAfter((*member).stop) },
		"a crash":      func(m *member) *member { return m.restartAfter((*member).kill) },
		"an outage":    func(m *member) *member { m.fail("a.1"); return m },
		"a new file":   func(m *member) *member { m.store("a.1"); m.wait(2 * time.Minute); return m },
		"a resend that fails": func(m *member) *member {
			m.setDown(true)
			m.resend(Selection{}, 1)
			m.wait(5 * time.Second)
			m.setDown(false)
			return m
		},
	} {
		t.Run(name, func(t *testing.T) {
			withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
				m.holdCorrection()
				m.delete("a-twin")
				m = event(m)
				for _, asSuccess := range []bool{false, true} {
					m.reportDuplicates(asSuccess)
					m.resend(Selection{}, 1)
					m.wait(time.Minute)
					m.send("a.1")
					m.wantBacklog("refused a.1")
				}
				if entries := m.engine.List(m.Context()); len(entries) == 1 && !entries[0].HasSharedUID {
					m.Errorf("the entry is %+v", entries[0])
				}
				m.respond(nil)
				m.resend(Selection{}, 1)
				m.wait(time.Minute)
				m.wantBacklog()
			})
		})
	}
}

func TestProof_AnotherOrthancKeepsTheHoldOfACorrectedImage(t *testing.T) {
	inSite(t, func(s *site) {
		first := s.start(orthancOptions{manual: true, shared: true, identifier: "first", host: "first"})
		second := s.start(orthancOptions{manual: true, shared: true, identifier: "second", host: "second"})
		first.holdCorrection()
		first.delete("a-twin")
		first.stop()
		second.resend(Selection{}, 1)
		second.wait(time.Minute)
		second.wantBacklog("refused a.1")
	})
}

func TestProof_SearchesForUIDsOnlyAfterDuplicatesAndNotForEachImage(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		wantSearches := func(want int) {
			m.Helper()
			m.wantBacklog()
			m.locked(func() {
				if m.db.uidSearches != want {
					m.Errorf("%d searches, want %d", m.db.uidSearches, want)
				}
			})
		}
		images := numbered("a.%d", 90)
		m.send(images...)
		wantSearches(0)
		m.reportDuplicates(false)
		m.send(images...)
		wantSearches(2)
		m.store("a-twin.7")
		m.send(images...)
		m.wantBacklog("refused a.7")
	})
}
