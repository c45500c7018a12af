//go:build chaos

package resend

import (
	"errors"
	"flag"
	"fmt"
	"regexp"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/testkit/compattest"
)

var watchFlag = flag.Duration("resend.watch", 10*time.Minute, "how long each build forwards from a large database")

// This test fails because of a count, never because of a time. It prints the times.
func TestLarge_OneHeldImageCostsLittle(t *testing.T) {
	images := 3 * *imagesFlag
	s := newPostgresSite(t, images)
	s.query("ALTER DATABASE postgres SET log_min_duration_statement = 20; SELECT 0")
	m := s.startMember("first", 0)
	s.holdImage(m)
	testsite.Await(t, loadTimeout, func() error {
		if s.countSearches() == 0 {
			return errors.New("the log of PostgreSQL shows no search")
		}
		return nil
	})
	s.awaitFirstSearch(m)
	if searches := s.watchForwarding(m, "this build"); searches > 0 {
		t.Errorf("all %d images were read %d times", images, searches)
	}
	s.timeSharedChanges(m)
	m.timeStop()

	s.Plugin = compattest.Previous(t).Plugin
	m = s.startMember(m.Identifier, m.Config.Port)
	s.awaitFirstSearch(m)
	s.watchForwarding(m, "the previous release")
}

// watchForwarding stores a study every few seconds, and returns how often all images were read meanwhile.
func (s *largeSite) watchForwarding(m *member, build string) (searches int) {
	earlierSearches := s.countSearches()
	databaseSeconds := s.databaseSeconds()
	startedAt := time.Now()
	var delays []time.Duration
	for time.Since(startedAt) < *watchFlag {
		delays = append(delays, s.forwardStudy(m))
		time.Sleep(3 * time.Second)
	}
	searches = s.countSearches() - earlierSearches
	slices.Sort(delays)
	s.T.Logf("%s: %d studies in %.0f s; delay: median %.1f s, longest %.1f s; all images read %d times; PostgreSQL's processor time %.1f s",
		build, len(delays), time.Since(startedAt).Seconds(), delays[len(delays)/2].Seconds(), slices.Max(delays).Seconds(),
		searches, s.databaseSeconds()-databaseSeconds)
	return searches
}

// searchPattern matches the statement with which Orthanc's PostgreSQL plugin finds labelled images.
var searchPattern = regexp.MustCompile(`execute .*resourceType = 3.*Labels`)

// countSearches reads PostgreSQL's log of slow statements.
func (s *largeSite) countSearches() (count int) {
	for _, process := range s.Fleet.Processes() {
		count += len(searchPattern.FindAllString(process.Log(64<<20), -1))
	}
	return count
}

// timeSharedChanges prints how soon a second Orthanc sees the failures and drops of the first.
func (s *largeSite) timeSharedChanges(first *member) {
	second := s.startMember("second", 0)
	awaitHeld := func(images int) float64 {
		startedAt := time.Now()
		testsite.Await(s.T, loadTimeout, func() error { return second.checkHeldImages(images) })
		return time.Since(startedAt).Seconds()
	}
	awaitHeld(1)
	for range 3 {
		held := s.holdImage(first)
		failure := awaitHeld(2)
		first.drop(held)
		s.T.Logf("the second Orthanc has seen a failure after %.1f s, and its drop after %.1f s", failure, awaitHeld(1))
	}
	second.timeStop()
}

// checkHeldImages does not cause a read of the database, as listUnsent would.
func (m *member) checkHeldImages(want int) error {
	var status struct {
		Data struct {
			Backlog struct{ Held struct{ Instances int } }
		}
	}
	m.get("/dicomweb-oauth/status", &status)
	if got := status.Data.Backlog.Held.Instances; got != want {
		return fmt.Errorf("%s holds %d images, want %d", m.Name, got, want)
	}
	return nil
}

func TestLarge_AFailoverLosesNothingAndSendsNothingDropped(t *testing.T) {
	s := newPostgresSite(t, *imagesFlag)
	s.Servers[mainServer].Forward = false
	first := s.startMember("first", 0)
	second := s.startMember("second", 0)
	kept := s.failStudy(first, s.storeStudy(first, 1), stow.Down)
	dropped := s.failStudy(first, s.storeStudy(first, 1), stow.Down)
	forgotten := s.storeStudy(first, 1)
	second.awaitListed(dropped, "1 waiting")

	failOver, err := s.Database.Snapshot(t.Context(), s.Fleet)
	must(t, err)
	second.drop(dropped)
	s.failStudy(first, forgotten, stow.Down)
	first.awaitListed(dropped, "")
	must(t, failOver())
	s.Archive(otherServer).SetMode(t, stow.Healthy)

	for _, m := range []*member{first, second} {
		m.awaitListed(dropped, "1 held failover")
		m.awaitListed(forgotten, "1 held failover")
	}
	second.post("/dicomweb-oauth/unsent/resend", map[string]string{"server": otherServer, "study": forgotten.id}, nil)
	s.wantResent(first, []*study{kept, forgotten}, []*study{dropped})
}

// Each old version lists a study, drops another, and is killed. This build then starts on that database.
func TestLarge_TheListsOfOldVersionsAreRead(t *testing.T) {
	// Version 1.2.0 labels only images, so its studies are found by another search.
	for version, commit := range map[string]string{"1.2.0": "cd6c087d", "1.4.0": "c5a77acf"} {
		t.Run(version, func(t *testing.T) {
			s := newEmptySite(t)
			s.Servers[mainServer].Forward = false
			current := s.Plugin
			s.Plugin = compattest.ReleasesSince(t, commit)[0].Plugin
			s.fillPostgres(*imagesFlag)
			old := s.startMember("old", 0)
			dropped := s.failStudy(old, s.storeStudy(old, 1), stow.Down)
			old.drop(dropped)
			wanted := s.failStudy(old, s.storeStudy(old, 1), stow.Down)
			old.Kill()

			s.Plugin = current
			s.Archive(otherServer).SetMode(t, stow.Healthy)
			s.wantResent(s.startMember("first", 0), []*study{wanted}, []*study{dropped})
		})
	}
}

// wantResent repeats a plain resend until the wanted studies have arrived.
func (s *largeSite) wantResent(m *member, wanted, dropped []*study) {
	s.T.Helper()
	archive := s.Archive(otherServer)
	testsite.Await(s.T, loadTimeout, func() (err error) {
		m.Resend()
		time.Sleep(3 * time.Second)
		for _, study := range wanted {
			err = errors.Join(err, archive.CheckHas(study.uids))
		}
		return err
	})
	for _, study := range dropped {
		if slices.ContainsFunc(study.uids, archive.Has) {
			s.T.Errorf("study %d was dropped, and has arrived", study.number)
		}
	}
}
