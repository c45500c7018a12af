package resend

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
)

func (m *member) setUnreadable(instances ...string) {
	m.locked(func() {
		m.orthanc.unreadableFiles = map[string]bool{}
		for _, id := range instances {
			m.orthanc.unreadableFiles[id] = true
		}
	})
}

func tenant(name string) map[string]string { return map[string]string{"X-Tenant": name} }

// failUploads makes the archive fail the next uploads, and store all later ones.
func (s *site) failUploads(count int) {
	s.respond(func([]string) *upload.Result {
		if count--; count >= 0 {
			return &upload.Result{Failed: true}
		}
		return nil
	})
}

// withEitherIdentity runs a test with images whose ids the proxy knows, and with images that it can
// identify only by their UIDs.
func withEitherIdentity(t *testing.T, options orthancOptions, test func(*member)) {
	t.Helper()
	for name, uncertain := range map[string]bool{"by id": false, "by UID": true} {
		t.Run(name, func(t *testing.T) {
			withOrthanc(t, options, func(m *member) {
				m.changeArchive(func(a *fakeArchive) { a.uncertain = uncertain })
				test(m)
			})
		})
	}
}

func TestProof_IsNotTheSuccessOfAResubmittedJob(t *testing.T) {
	withEitherIdentity(t, orthancOptions{manual: true}, func(m *member) {
		m.setUnreadable("a.2")
		j := m.send("a.1", "a.2", "a.3")
		m.setUnreadable()
		m.submit("pacs", nil, "b.1", "b.2", "b.3")
		m.resubmit(j)
		m.wantArrivals(2*time.Second, "a.3", "b.1", "b.2", "b.3")
		m.wantBacklog("waiting a.1 a.2")
		if entries := m.engine.List(m.Context()); m.stateOf(j) != orthanc.JobSucceeded || len(entries) == 0 || entries[0].Cause != causeSkipped {
			m.Errorf("the job is %s: %+v", m.stateOf(j), entries)
		}
	})
}

func TestProof_OutlastsALongPause(t *testing.T) {
	for name, down := range map[string]bool{"after a failed upload": true, "after a stored upload": false} {
		t.Run(name, func(t *testing.T) {
			withEitherIdentity(t, orthancOptions{manual: true}, func(m *member) {
				m.setDown(down)
				j := m.submit("pacs", nil, "a.1", "a.2", "a.3")
				m.locked(func() { j.readLimit = 2 })
				m.wait(3 * uploadRetention)
				m.setDown(false)
				m.submit("pacs", nil, "b.1", "b.2", "b.3")
				m.resubmit(j)
				m.wait(2 * time.Second)
				if down {
					m.wantBacklog("waiting a.1 a.2")
				} else {
					m.wantBacklog()
				}
			})
		})
	}
}

func TestProof_IsNotForAnotherImageWithTheSameUID(t *testing.T) {
	for name, fail := range map[string]func(*member){
		"its upload fails":   func(*member) {},
		"it makes no upload": func(m *member) { m.setUnreadable("bad.1") },
	} {
		t.Run(name, func(t *testing.T) {
			withEitherIdentity(t, orthancOptions{manual: true}, func(m *member) {
				fail(m)
				m.respond(func(instances []string) *upload.Result {
					return map[string]*upload.Result{"bad.1": {Failed: true}}[instances[0]]
				})
				m.submit("pacs", nil, "bad")
				m.send("bad-twin")
				if !slices.ContainsFunc(m.engine.List(m.Context()), func(e Entry) bool { return e.Study == "bad" }) {
					m.Error("the image that has not arrived is not listed")
				}
				m.setUnreadable()
				m.respond(nil)
				_, _ = m.engine.Resend(m.Context(), Selection{})
				m.wait(time.Minute)
				m.wantBacklog()
			})
		})
	}
}

func TestProof_IsNotForAFileThatHasReplacedTheUploadedOne(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		release := m.hang("a")
		m.send("a")
		m.store("a.1")
		m.setUnreadable("a.1")
		m.send("a")
		release()
		m.wantArrivals(2*time.Second, "a.1")
		m.wantBacklog("waiting a.1")
	})
}

func TestProof_ClearsOnlyFailuresWithEqualHeaders(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		sendTo := func(name string) {
			m.submit("pacs", tenant(name), "a")
			m.wait(3 * time.Second)
		}
		m.failUploads(2)
		sendTo("first")
		sendTo("second")
		for _, name := range []string{"third", "second", "second"} {
			sendTo(name)
			m.wantBacklog("headers a.1")
		}
		sendTo("first")
		m.wantBacklog()

		m.failUploads(1)
		sendTo("first")
		m = m.restartAfter((*member).stop) // The headers are not stored.
		sendTo("first")
		m.wantBacklog("headers a.1")
	})
}

func TestProof_TellsSimultaneousTenantsApart(t *testing.T) {
	for failures, want := range [][]string{nil, {"headers a.1"}} {
		withOrthanc(t, orthancOptions{}, func(m *member) {
			m.failUploads(failures)
			m.submit("pacs", tenant("first"), "a.1")
			m.wait(time.Millisecond)
			m.submit("pacs", tenant("second"), "a.1", "a.2")
			m.wait(3 * time.Second)
			m.wantBacklog(want...)
		})
	}
}

func TestProof_OfOneTenantOnAnotherOrthancKeepsTheOtherTenantsFailure(t *testing.T) {
	inSite(t, func(s *site) {
		fleet := s.startFleet(orthancOptions{}, false)
		s.failUploads(2)
		for _, index := range []int{0, 1, 0} {
			fleet[index].submit("pacs", tenant(fmt.Sprint(index)), "a")
			s.wait(10 * time.Second)
		}
		fleet[1].wantBacklog("headers a.1")
	})
}

func TestProof_NoCleanJobIsListed(t *testing.T) {
	for _, version := range []string{"", "1.20"} {
		withEitherIdentity(t, orthancOptions{dicomWeb: version, workers: 8, manual: true}, func(m *member) {
			m.fail("earlier")
			m.store("a.1", "a.2", "a.3")
			for _, resources := range [][]string{{"a"}, {"a"}, {"a.1"}, {"a.2", "a.1"}, {"a", "a.1"}, {"b"}, {"a"}} {
				m.submit("pacs", nil, resources...)
				m.wait(100 * time.Millisecond)
			}
			for range 20 {
				m.wait(100 * time.Millisecond)
				if n := m.engine.Summary().Unsent; n != 1 {
					m.Fatalf("%d studies are unsent", n)
				}
			}
		})
	}
}

func TestProof_OfAResubmittedJobClearsOnlyItsOwnFailure(t *testing.T) {
	for earlier, want := range map[bool][]string{false: {"headers a.1"}, true: {"headers a.1", "waiting a.1 a.2"}} {
		withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
			if earlier {
				m.fail("a.1", "a.2")
			}
			m.setUnreadable("a.1") // The job thus fails before it has shown its headers.
			j := m.submit("pacs", tenantHeader, "a.1", "a.2")
			m.wait(2 * time.Second)
			m.resubmit(j)
			m.wait(2 * time.Second)
			m.wantBacklog(want...)
		})
	}
}

func TestProof_OutlastsTheDeletionOfTheImages(t *testing.T) {
	withEitherIdentity(t, orthancOptions{workers: 4}, func(m *member) {
		m.submit("pacs", nil, "a.1", "a.2")
		m.submit("pacs", nil, "b.1", "b.2")
		m.submit("pacs", nil, "c.1", "c.2")
		m.submit("pacs", nil, "skipped.1", "skipped.2")
		m.delete("skipped.1")
		m.wait(100 * time.Millisecond)
		for _, resource := range []string{"a", "b.1", "c"} {
			m.delete(resource)
		}
		m.wait(time.Minute)
		m.wantBacklog("lost skipped.1")
	})
}

func TestProof_IsNotAnUploadToAnotherArchive(t *testing.T) {
	withEitherIdentity(t, orthancOptions{manual: true}, func(m *member) {
		m.submit("pacs", nil, "a")
		m.setUnreadable("a.1") // The job thus fails without an upload.
		m.wait(10 * time.Millisecond)
		m.setUnreadable()
		m.submit("other", nil, "a")
		m.wantArrivals(time.Minute, otherURL+" a.1")
		m.wantBacklog("waiting a.1")
	})
}
