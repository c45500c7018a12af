//go:build chaos

package forward

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/testkit/proctest"
)

func TestSetting_AReplacedOrthancHandsOverItsQueue(t *testing.T) {
	for name, startsFirst := range map[string]bool{"the new one starts first": true, "the old one stops first": false} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			archive := s.AddServer(server, true)
			s.StartDatabase()
			old := s.newMember("old", map[string]any{"StableAge": 3600})
			replacement := s.newMember("new", nil)
			old.Start()
			images := studies(8, 2)
			store(t, old, images)
			time.Sleep(time.Second) // A start sends the images of its own second.
			if startsFirst {
				replacement.Start()
			}
			old.Terminate()
			if !startsFirst {
				replacement.Start()
			}
			testsite.Await(t, time.Minute, func() error { return archive.CheckHas(testsite.UIDs(images)) })
			replacement.awaitQueued(server, 0)
			old.Start()
			old.awaitQueued(server, 0)
			if duplicates := archive.CountDuplicates(); duplicates > 0 {
				t.Errorf("%d duplicates", duplicates)
			}
		})
	}
}

func (s *site) startWithScript(script string) *member {
	file := s.WriteFile("route.lua", script)
	m := s.newMember("orthanc", map[string]any{"LuaScripts": []string{file}, "StableAge": 3})
	m.Start()
	return m
}

func TestSetting_AStudyThatAScriptDeletesWhenStableArrivesOrIsLost(t *testing.T) {
	s := newSite(t)
	archive := s.AddServer(server, true)
	m := s.startWithScript("function OnStableStudy(id) RestApiDelete('/studies/' .. id) end")
	uids := map[string][]string{}
	for number := range 24 {
		images := proctest.SyntheticStudy(number, 3)
		uids[store(t, m, images)[0].ParentStudy] = testsite.UIDs(images)
		time.Sleep(370 * time.Millisecond) // The studies become stable at all phases of the plugin's rounds.
	}
	testsite.Await(t, time.Minute, func() error {
		list, err := m.Unsent()
		for _, entry := range list.Studies {
			if entry.State == resend.StateLost {
				delete(uids, entry.Study)
			}
		}
		for study, wanted := range uids {
			if archive.CheckHas(wanted) != nil {
				return fmt.Errorf("study %s has neither arrived nor is lost", study)
			}
		}
		return err
	})
}

func (m *member) deleteStudy(id string) {
	request, err := http.NewRequestWithContext(m.site.T.Context(), http.MethodDelete, m.Base+"/studies/"+id, nil)
	must(m.site.T, err)
	response, err := m.HTTP.Do(request)
	must(m.site.T, err)
	must(m.site.T, response.Body.Close())
}

// forwardStudy stores a study, waits until it has arrived and is marked, and returns its id.
func (m *member) forwardStudy(archive *stow.Archive, number, size int) string {
	m.site.T.Helper()
	images := proctest.SyntheticStudy(number, size)
	study := store(m.site.T, m, images)[0].ParentStudy
	testsite.Await(m.site.T, time.Minute, func() error { return archive.CheckHas(testsite.UIDs(images)) })
	testsite.Await(m.site.T, time.Minute, func() error { return m.Get(m.site.T.Context(), "/studies/"+study+"/metadata/7948", new(any)) })
	return study
}

func TestSetting_DeletingTheNewestStudyCausesNoAlarm(t *testing.T) {
	for name, orthancs := range map[string]int{"SQLite": 1, "PostgreSQL": 2} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			archive := s.AddServer(server, true)
			m := s.startMembers(orthancs)[0]
			m.forwardStudy(archive, 1, 2)
			newest := m.forwardStudy(archive, 2, 10)
			var before, after struct{ Last int64 }
			must(t, m.Get(t.Context(), "/changes?last", &before))
			time.Sleep(5 * time.Second) // The other Orthanc reads the mark meanwhile.
			m.deleteStudy(newest)
			must(t, m.Get(t.Context(), fmt.Sprint("/changes?since=", before.Last+1000), &after))
			if after.Last < before.Last || after.Last >= before.Last+1000 {
				t.Errorf("an empty page has %d in Last, want the newest Seq that was written, at least %d", after.Last, before.Last)
			}
			m.Terminate()
			m.Start()
			m.forwardStudy(archive, 3, 2)
			m.awaitListed(0)
			if duplicates := archive.CountDuplicates(); duplicates > 0 {
				t.Errorf("%d duplicates", duplicates)
			}
		})
	}
}

// PostgreSQL's sequence is set as MySQL before 8 sets it at each restart.
func TestSetting_ContinuesWhenTheDatabaseNumbersItsChangesAgain(t *testing.T) {
	s := newSite(t)
	archive := s.AddServer(server, true)
	s.StartDatabase()
	m := s.newMember("orthanc", nil)
	m.Start()
	m.forwardStudy(archive, 1, 2)
	for round, restarts := range []bool{false, true} {
		lastKeptSeq, err := s.Database.QueryNumber(t.Context(), "SELECT max(seq) FROM changes")
		must(t, err)
		m.deleteStudy(m.forwardStudy(archive, 10+round, 40))
		if restarts {
			m.Terminate()
		}
		time.Sleep(2 * time.Second) // No database restarts faster.
		// A late change of the previous study would keep the Seqs of the deleted one from being used again.
		_, err = s.Database.QueryNumber(t.Context(), fmt.Sprintf("WITH late AS (DELETE FROM changes WHERE seq > %[1]v) SELECT setval('changes_seq_seq', %[1]v)", lastKeptSeq))
		must(t, err)
		if restarts {
			m.Start()
		}
		m.forwardStudy(archive, 20+round, 5)
		if entry := m.awaitListed(1).Studies[0]; entry.UnknownJobs != 1 || !strings.Contains(entry.Cause, "numbers of old changes") {
			t.Errorf("the entry is %+v", entry)
		}
		must(t, m.Post(t.Context(), "/dicomweb-oauth/unsent/acknowledge", map[string]string{"server": server, "study": resend.Unknown}, nil))
	}
	if duplicates := archive.CountDuplicates(); duplicates > 0 {
		t.Errorf("%d duplicates", duplicates)
	}
}
