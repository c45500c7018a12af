//go:build chaos

package forward

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

var (
	imagesFlag = flag.Int("forward.images", 10_000, "least number of images that are acknowledged under faults")
	killsFlag  = flag.Int("forward.kills", 20, "number of kills; a quarter as many stops are added")
	outageFlag = flag.Duration("forward.outage", 10*time.Minute, "how long one of two archives fails")
)

const (
	settingStableAge = 3 * time.Second
	// catchUpTimeout covers the longest backoff, and two automatic resends.
	catchUpTimeout = 15 * time.Minute
)

// newReceiver configures an Orthanc that receives from the modalities.
func (s *site) newReceiver(name string, senders *modalities) *member {
	m := s.newMember(name, map[string]any{"StableAge": settingStableAge.Seconds(), "ConcurrentJobs": 7})
	// Filling this cache holds a lock that Orthanc needs in order to stop, which then takes minutes under load.
	m.Config.Settings["DicomWeb"] = map[string]any{"EnableMetadataCache": false}
	senders.connect(m)
	return m
}

// queue returns the state of forwarding to a server.
func (m *member) queue(server string) (*diagnosis.ForwardStatus, error) {
	var response struct{ Data admin.UnsentList }
	err := m.Get(m.site.T.Context(), "/dicomweb-oauth/unsent?limit=0", &response)
	return response.Data.Forward[server], err
}

func (m *member) awaitQueued(server string, images int) {
	m.site.T.Helper()
	testsite.Await(m.site.T, catchUpTimeout, func() error {
		status, err := m.queue(server)
		if err == nil && (status.More || status.Instances != images) {
			err = fmt.Errorf("%s: %s, want %d", m.Name, status.Text, images)
		}
		return err
	})
}

// mountSmallDisk puts the Orthancs' storage on a file system of its own, and returns a function that
// fills it for ten seconds.
func (s *site) mountSmallDisk() (fill func()) {
	t, folder := s.T, s.Storage()
	must(t, os.MkdirAll(folder, 0o700))
	if output, err := exec.CommandContext(t.Context(), "mount", "-t", "tmpfs", "-o", "size=1g", "tmpfs", folder).CombinedOutput(); err != nil {
		testenv.SkipOrFail(t, "cannot mount a file system: %s", output)
	}
	t.Cleanup(func() { _ = exec.Command("umount", "--lazy", folder).Run() }) //nolint:noctx // The test's context has ended.
	return func() {
		ballast, err := os.Create(filepath.Join(folder, "ballast"))
		must(t, err)
		for block := make([]byte, 1<<20); err == nil; {
			_, err = ballast.Write(block)
		}
		time.Sleep(10 * time.Second)
		must(t, ballast.Close())
		must(t, os.Remove(ballast.Name()))
	}
}

// awaitUpload returns when an archive has stored a further image, so that a fault hits an Orthanc that is
// forwarding, however slow the machine is.
func awaitUpload(t *testing.T, archives []*stow.Archive) {
	t.Helper()
	since := time.Now()
	testsite.Await(t, catchUpTimeout, func() error {
		if !slices.ContainsFunc(archives, func(a *stow.Archive) bool { return a.LastStoredAt().After(since) }) {
			return errors.New("no archive gets images")
		}
		return nil
	})
}

func TestSetting_LosesNoImageUnderFaults(t *testing.T) {
	t.Run("SQLite", func(t *testing.T) { sendUnderFaults(t, false) })
	t.Run("PostgreSQL", func(t *testing.T) { sendUnderFaults(t, true) })
}

func sendUnderFaults(t *testing.T, isShared bool) {
	s, senders := newSite(t), newModalities(t)
	archives := []*stow.Archive{s.AddServer(server, true), s.AddServer("second", true)}
	var members []*member
	restart := func(end func(*member)) func() {
		return func() {
			m := members[rand.N(len(members))]
			end(m)
			m.Start()
		}
	}
	faults := slices.Concat(
		slices.Repeat([]func(){restart(func(m *member) { m.Kill() })}, *killsFlag),
		slices.Repeat([]func(){restart((*member).Terminate)}, *killsFlag/4),
		[]func(){s.mountSmallDisk()},
	)
	names := []string{"orthanc-1"}
	if isShared {
		s.StartDatabase()
		names = append(names, "orthanc-2", "orthanc-3")
		faults = append(faults, func() { must(t, s.Database.Restart(t.Context(), s.Fleet, 25*time.Second)) }, func() {
			members[2].Kill() // It never returns.
			members = members[:2]
		})
	}
	for _, name := range names {
		m := s.newReceiver(name, senders)
		m.Start()
		members = append(members, m)
	}
	rand.Shuffle(len(faults), func(a, b int) { faults[a], faults[b] = faults[b], faults[a] })

	// Each outage lasts for a quarter of the other faults.
	outages := map[int]func(){
		len(faults) / 8:     func() { archives[0].SetMode(t, stow.Busy) },
		len(faults) * 3 / 8: func() { archives[0].SetMode(t, stow.Healthy) },
		len(faults) * 4 / 8: archives[1].Down,
		len(faults) * 6 / 8: func() { must(t, archives[1].Up()) },
	}
	stopSending := senders.start(4, 20, 2*time.Second)
	for i, fault := range faults {
		senders.awaitAcknowledged(*imagesFlag * (i + 1) / (len(faults) + 1))
		awaitUpload(t, archives)
		if outage := outages[i]; outage != nil {
			outage()
		}
		fault()
	}
	senders.awaitAcknowledged(*imagesFlag)
	stopSending()

	ledger := senders.ledger()
	for i, a := range archives {
		testsite.Await(t, catchUpTimeout, func() error { return a.CheckHas(ledger) })
		duplicates := a.CountDuplicates()
		t.Logf("archive %d: all %d acknowledged images have arrived, with %d duplicates", i+1, len(ledger), duplicates)
	}
	for _, m := range members {
		m.awaitQueued(server, 0)
	}
}

// imitateReadCommitted returns a copy of Debian's PostgreSQL plugin whose transactions overlap as they do
// by default from version 7.0 on. The Orthanc must be running; it has created the tables.
func (s *site) imitateReadCommitted(m *member) (library string) {
	const serializable = "ISOLATION LEVEL SERIALIZABLE"
	t := s.T
	found, _ := filepath.Glob(fmt.Sprintf("/proc/%d/root/usr/lib/orthanc/libOrthancPostgreSQLIndex.so.*", m.Pid))
	if len(found) == 0 {
		t.Fatal("cannot find the PostgreSQL plugin")
	}
	original, err := os.ReadFile(found[0])
	must(t, err)
	library, err = s.Fleet.WriteFile("libReadCommitted.so", bytes.ReplaceAll(original, []byte(serializable), bytes.Repeat([]byte(" "), len(serializable))))
	must(t, err)
	m.Terminate()
	for trigger, table := range map[string]string{ // These would make each transaction wait for the one before.
		"CountResourcesTracker": "Resources", "AttachedFileIncrementSize": "AttachedFiles", "AttachedFileDecrementSize": "AttachedFiles",
	} {
		_, err := s.Database.QueryNumber(t.Context(), "DROP TRIGGER "+trigger+" ON "+table+"; SELECT 1")
		must(t, err)
	}
	return library
}

// countLateChanges reads the log until it has enough changes, and counts those that appear below one that it
// has seen before.
func (m *member) countLateChanges(changes int) (late int) {
	seen := map[int]bool{}
	for top := 0; len(seen) < changes; time.Sleep(20 * time.Millisecond) {
		var page struct{ Changes []struct{ Seq int } }
		must(m.site.T, m.Get(m.site.T.Context(), fmt.Sprintf("/changes?since=%d&limit=200", max(0, top-50)), &page))
		for _, change := range page.Changes {
			if !seen[change.Seq] && change.Seq < top {
				late++
			}
			seen[change.Seq] = true
			top = max(top, change.Seq)
		}
	}
	return late
}

func TestSetting_ChangesOutOfOrderCauseNoGapAndFewDuplicates(t *testing.T) {
	s, senders := newSite(t), newModalities(t)
	archive := s.AddServer(server, true)
	s.StartDatabase()
	var members []*member
	for _, name := range []string{"orthanc-1", "orthanc-2", "joins"} {
		members = append(members, s.newReceiver(name, senders))
	}
	members[0].Start()
	library := s.imitateReadCommitted(members[0])
	for _, m := range members {
		m.Config.Plugins[len(m.Config.Plugins)-1] = library
	}
	members[0].Start()
	members[1].Start()

	stopSending := senders.start(8, 20, 0)
	late := members[0].countLateChanges(*imagesFlag / 10)
	members[2].Start() // The senders are in the middle of their studies.
	senders.awaitAcknowledged(len(senders.ledger()) + *imagesFlag/4)
	stopSending()

	ledger := senders.ledger()
	testsite.Await(t, catchUpTimeout, func() error { return archive.CheckHas(ledger) })
	for _, m := range members {
		m.awaitQueued(server, 0)
	}
	images, duplicates := archive.CountStored(), archive.CountDuplicates()
	t.Logf("all %d images have arrived, with %d duplicates; %d of the first %d changes were seen to appear late", images, duplicates, late, *imagesFlag/10)
	if late == 0 || duplicates > images/100 {
		t.Error("want changes that appear late, and at most 1% of duplicates")
	}
}

func TestSetting_OneFailingArchiveDelaysNeitherTheOtherNorUsers(t *testing.T) {
	for _, mode := range []string{"hang", "503"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			working, failing, manual := s.AddServer(server, true), s.AddServer("failing", true), s.AddServer("manual", false)
			m := s.newMember("orthanc", map[string]any{"StableAge": settingStableAge.Seconds()}) // It has the default of two job workers.
			m.Start()
			repair := func() { failing.SetMode(t, stow.Healthy) }
			if mode == "hang" {
				repair = failing.Stall()
			} else {
				failing.SetMode(t, stow.Busy)
			}

			var all []string
			var longest time.Duration
			for number, endsAt := 0, time.Now().Add(*outageFlag); time.Now().Before(endsAt); number++ {
				images := proctest.SyntheticStudy(number, 5)
				study := store(t, m, images)[0].ParentStudy
				storedAt := time.Now()
				must(t, m.Post(t.Context(), "/dicom-web/servers/manual/stow", map[string]any{"Resources": []string{study}, "Synchronous": false}, nil))
				for _, a := range []*stow.Archive{working, manual} {
					testsite.Await(t, time.Minute, func() error { return a.CheckHas(testsite.UIDs(images)) })
				}
				longest = max(longest, working.LastStoredAt().Sub(storedAt))
				all = append(all, testsite.UIDs(images)...)
			}
			queue, err := m.queue("failing")
			must(t, err)
			t.Logf("%d studies, each at most %v after StableAge; for the failing archive: %s", len(all)/5, (longest - settingStableAge).Round(100*time.Millisecond), queue.Text)
			repair()
			testsite.Await(t, catchUpTimeout, func() error { return failing.CheckHas(all) })
		})
	}
}
