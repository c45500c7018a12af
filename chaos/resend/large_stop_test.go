//go:build chaos

package resend

import (
	"errors"
	"flag"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/testkit/compattest"
)

var stopsFlag = flag.Int("resend.stops", 25, "stops with each kind of large database; every fifth is a reset")

const waitWarning = "the stop is waiting for"

func TestLarge_StopsAndResetsKeepTheList(t *testing.T) {
	for name, newLargeSite := range map[string]func(*testing.T, int) *largeSite{"PostgreSQL": newPostgresSite, "SQLite": newSQLiteSite} {
		t.Run(name, func(t *testing.T) {
			s := newLargeSite(t, *imagesFlag)
			m := s.startMember("first", 0)
			held := s.holdImage(m)
			var forwarded []string
			var durations []time.Duration
			for number := 1; number <= *stopsFlag; number++ {
				if number%3 == 0 { // Most other stops come during that search.
					s.awaitFirstSearch(m)
				}
				forwarded = append(forwarded, s.storeStudy(m, 2).uids...)
				time.Sleep(rand.N(4 * time.Second))
				if number%5 == 0 {
					m.reset()
				} else {
					durations = append(durations, m.timeStop())
					m = s.startMember(m.Identifier, m.Config.Port)
				}
				m.awaitListed(held, "1 held refused")
			}
			testsite.Await(t, loadTimeout, func() error { return s.Archive(mainServer).CheckHas(forwarded) })
			slices.Sort(durations)
			t.Logf("%d stops: median %.1f s, longest %.1f s", len(durations), durations[len(durations)/2].Seconds(), slices.Max(durations).Seconds())
		})
	}
}

// With SQLite, Orthanc reads all images once for each image of a new job. A fast machine needs more
// images for that to outlast the other phases of the stop.
func TestLarge_AStopWaitsForASubmission(t *testing.T) {
	for _, images := range []int{300_000, 1_000_000, 3_000_000} {
		if stopDuringSubmission(t, images) {
			return
		}
	}
	t.Error("no stop has reported that it waits for the submission")
}

// stopDuringSubmission requires a clean stop that keeps the list, whether or not it had to wait.
func stopDuringSubmission(t *testing.T, images int) (hasWaited bool) {
	s := newEmptySite(t)
	s.Servers[mainServer].Forward = false
	m := s.startMember("first", 0)
	unsent := s.failStudy(m, s.storeStudy(m, instancesPerStudy), stow.Down)
	m.Terminate()
	s.fillSQLite(images)
	m = s.startMember(m.Identifier, m.Config.Port)
	s.holdImage(m) // Its label is written after the first search.
	m.post("/dicomweb-oauth/unsent/resend", map[string]string{"server": otherServer, "study": unsent.id}, nil)
	time.Sleep(time.Second)
	t.Logf("with %d images, the stop has taken %.1f s", images, m.timeStop().Seconds())
	hasWaited = m.countLogged("the submission of a job") > 0
	s.startMember(m.Identifier, m.Config.Port).awaitListed(unsent, "100 waiting")
	return hasWaited
}

// A lock stands for a search of any length. The job that the stop interrupts gets no label, so only the
// journal has it.
func TestLarge_AStopStoresTheJournalAndWaitsForTheDatabase(t *testing.T) {
	for name, isKilled := range map[string]bool{"until it responds": false, "until Orthanc is killed": true} {
		t.Run(name, func(t *testing.T) {
			s := newPostgresSite(t, 0)
			// The DICOMweb plugin fills that cache in its change callback. If the lock blocks it there, Orthanc
			// cannot report its stop to any plugin.
			s.Settings["DicomWeb"] = map[string]any{"EnableMetadataCache": false}
			m := s.startMember("first", 0)
			held := s.holdImage(m)
			interrupted := s.storeStudy(m, 1)
			s.awaitFirstSearch(m)
			defer s.Archive(otherServer).Stall()()
			s.startUpload(m, interrupted)
			unlock := s.lockLabels()

			must(t, m.Signal(syscall.SIGTERM))
			testsite.Await(t, idleTimeout, func() error {
				if m.Running() && m.countLogged(waitWarning) == 0 {
					return errors.New("the stop does not say that it waits")
				}
				return nil
			})
			if isKilled {
				m.Kill()
				unlock()
			} else {
				unlock()
				m.awaitExit()
				m.wantCleanExit()
			}
			m = s.startMember(m.Identifier, m.Config.Port)
			m.awaitListed(held, "1 held refused")
			m.awaitListed(interrupted, "1 waiting")
		})
	}
}

// startUpload returns when the archive of otherServer has read a study.
func (s *largeSite) startUpload(m *member, sent *study) {
	_, err := m.Submit(s.T.Context(), otherServer, sent.id)
	must(s.T, err)
	testsite.Await(s.T, idleTimeout, func() error {
		if s.Archive(otherServer).LastUploads()[sent.uids[0]].IsZero() {
			return errors.New("the upload has not begun")
		}
		return nil
	})
}

func (s *largeSite) lockLabels() (unlock func()) {
	const holder = " FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
	go func() {
		_, _ = s.Database.QueryNumber(s.T.Context(), "BEGIN; LOCK Labels; SELECT pg_sleep(600)") // It fails at unlock.
	}()
	testsite.Await(s.T, idleTimeout, func() error {
		if s.query("SELECT count(*)"+holder) == 0 {
			return errors.New("the labels are not locked")
		}
		return nil
	})
	return func() { s.query("SELECT count(pg_terminate_backend(pid))" + holder) }
}

// These scripts call Orthanc while it stops.
const (
	luaStopHandler = `function Finalize()
  RestApiGet('/studies')
  print('Lua has read')
end
`
	pythonStopHandler = `import orthanc

def on_change(change, level, resource):
    if change == orthanc.ChangeType.ORTHANC_STOPPED:
        orthanc.RestApiGet("/studies")
        orthanc.LogWarning("Python has read")

orthanc.RegisterOnChangeCallback(on_change)
`
)

func TestSmall_AStopDoesNotWait(t *testing.T) {
	for name, isBusy := range map[string]bool{"idle": false, "with scripts and a hanging archive": true} {
		t.Run(name, func(t *testing.T) {
			s := newEmptySite(t)
			s.Servers[mainServer].Forward = false
			defer s.Archive(otherServer).Stall()()
			if isBusy {
				s.addStopHandlers()
			}
			var released, current []time.Duration
			for range 5 { // The builds take turns, so that other load on the machine hits both alike.
				released = append(released, s.timeSmallStop(compattest.Previous(t).Plugin, isBusy))
				current = append(current, s.timeSmallStop(os.Getenv(pluginVar), isBusy))
			}
			slices.Sort(released)
			slices.Sort(current)
			t.Logf("median stop: %.2f s, and %.2f s with the previous release", current[2].Seconds(), released[2].Seconds())
		})
	}
}

func (s *largeSite) addStopHandlers() {
	s.Settings["LuaScripts"] = []string{s.WriteFile("stop.lua", luaStopHandler)}
	s.addPythonScript(pythonStopHandler)
}

func (s *largeSite) timeSmallStop(plugin string, isBusy bool) time.Duration {
	s.Plugin = plugin
	s.Settings["IndexDirectory"] = s.T.TempDir() // No run inherits the list of another.
	m := s.startMember("small", 0)
	if isBusy {
		s.startUpload(m, s.storeStudy(m, 1))
	}
	startedAt := time.Now()
	must(s.T, m.Signal(syscall.SIGTERM))
	m.awaitExit()
	took := time.Since(startedAt)
	// If a job ends during the stop, the Python plugin of Debian sid aborts, also without ours. It is unloaded last.
	if m.countLogged("Python plugin is finalizing") == 0 {
		m.wantCleanExit()
	}
	hasRunScripts := m.countLogged("Lua has read") > 0 && m.countLogged("Python has read") > 0
	if hasRunScripts != isBusy || m.countLogged(waitWarning) > 0 {
		s.T.Errorf("the stop has waited, or has not run the scripts:\n%s", m.Log(3000))
	}
	return took
}
