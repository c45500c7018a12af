//go:build chaos

package forward

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

var (
	roundsFlag = flag.Int("forward.rounds", 5, "number of pairs of runs whose times are compared")
	queueFlag  = flag.Int("forward.queue", 100_000, "number of queued images; a tenth as many studies are stored before Forward is turned on")
)

// studies returns studies of one size.
func studies(count, size int) (images []idptest.Instance) {
	for number := range count {
		images = append(images, proctest.SyntheticStudy(number, size)...)
	}
	return images
}

// compare runs with and without its subject in turn, and logs the ratios of their times.
func compare(t *testing.T, subject string, run func(t *testing.T, withSubject bool) time.Duration) {
	var ratios []float64
	for round := range *roundsFlag {
		times := map[bool]time.Duration{}
		for _, withSubject := range []bool{round%2 == 0, round%2 != 0} {
			t.Run(fmt.Sprintf("round %d, %s %v", round+1, subject, withSubject), func(t *testing.T) { times[withSubject] = run(t, withSubject) })
		}
		t.Logf("%v with %s, %v without", times[true].Round(10*time.Millisecond), subject, times[false].Round(10*time.Millisecond))
		ratios = append(ratios, times[true].Seconds()/times[false].Seconds())
	}
	slices.Sort(ratios)
	t.Logf("median ratio %.2f, from %.2f to %.2f", ratios[len(ratios)/2], ratios[0], ratios[len(ratios)-1])
}

// removePlugin turns a member into Orthanc alone, for which the server is an ordinary one.
func (m *member) removePlugin() {
	m.RemovePlugin(map[string]any{server: []string{m.site.Servers[server].URL}})
}

func TestScale_ReceivingWhileTheArchiveIsDown(t *testing.T) {
	images := studies(20, 100)
	files := newModalities(t).writeFiles(t.TempDir(), images)
	compare(t, "Forward", func(t *testing.T, withSetting bool) time.Duration {
		s, senders := newSite(t), newModalities(t)
		s.AddServer(server, true).Down()
		m := s.newMember("orthanc", nil)
		senders.connect(m)
		if !withSetting {
			m.removePlugin()
		}
		m.Start()
		time.Sleep(3 * time.Second) // The plugin derives its keys at the start.
		startedAt := time.Now()
		if count := senders.send(files, images); count != len(images) {
			t.Fatalf("Orthanc has acknowledged %d images", count)
		}
		return time.Since(startedAt)
	})
}

// Orthanc receives images while the archive is down. When it is back, one new study arrives.
func TestScale_CatchingUpAfterAnOutage(t *testing.T) {
	s, senders := newSite(t), newModalities(t)
	images := studies(*queueFlag/1000, 100)
	files := senders.writeFiles(t.TempDir(), images)
	archive := s.AddServer(server, true)
	archive.Down()
	m := s.newMember("orthanc", map[string]any{"DicomWeb": map[string]any{"EnableMetadataCache": false}})
	senders.connect(m)
	m.Start()
	time.Sleep(3 * time.Second) // The plugin derives its keys at the start.
	startedAt := time.Now()
	if count := senders.send(files, images); count != len(images) {
		t.Fatalf("Orthanc has acknowledged %d images", count)
	}
	receiving := time.Since(startedAt)
	time.Sleep(15 * time.Second) // The last studies become due, and are listed.

	must(t, archive.Up())
	startedAt = time.Now()
	m.Resend()
	urgent := proctest.SyntheticStudy(len(images), 3)
	store(t, m, urgent)
	dueAt := time.Now().Add(time.Second)
	testsite.Await(t, time.Hour, func() error { return archive.CheckHas(testsite.UIDs(urgent)) })
	newStudy := time.Since(dueAt)
	testsite.Await(t, time.Hour, func() error { return archive.CheckHas(testsite.UIDs(images)) })
	t.Logf("%d images: receiving %.0f s, catching up %.0f s, a new study after %.1f s",
		len(images), receiving.Seconds(), archive.LastStoredAt().Sub(startedAt).Seconds(), newStudy.Seconds())
}

// startWithTwoWorkers starts an Orthanc that forwards with two job workers, by the setting or by the script.
func startWithTwoWorkers(t *testing.T, withSetting bool) (*member, *stow.Archive) {
	s := newSite(t)
	archive := s.AddServer(server, withSetting)
	m := s.newMember("orthanc", map[string]any{"ConcurrentJobs": 4, "StableAge": 2})
	if !withSetting {
		m.Config.Settings["ConcurrentJobs"] = 2
		maps.Copy(m.Config.Settings, s.scriptSettings(longAgo))
	}
	m.Start()
	time.Sleep(3 * time.Second) // The plugin derives its keys, and the script finishes its sweep.
	return m, archive
}

func TestScale_SettingComparedWithTheScript(t *testing.T) {
	for name, images := range map[string][]idptest.Instance{"300 small studies": studies(300, 2), "3000 images": studies(1, 3000)} {
		t.Run(name, func(t *testing.T) {
			compare(t, "Forward", func(t *testing.T, withSetting bool) time.Duration {
				m, archive := startWithTwoWorkers(t, withSetting)
				store(t, m, images)
				storedAt := time.Now()
				testsite.Await(t, catchUpTimeout, func() error { return archive.CheckHas(testsite.UIDs(images)) })
				return archive.LastStoredAt().Sub(storedAt)
			})
		})
	}
	for _, withSetting := range []bool{true, false} {
		t.Run(fmt.Sprint("late images, Forward ", withSetting), func(t *testing.T) {
			m, archive := startWithTwoWorkers(t, withSetting)
			const count = 10
			sent := 0
			for _, size := range []int{300, 301, 361, 363} { // A dose report, reformats and key images follow each CT.
				var images []idptest.Instance
				for number := range count {
					images = append(images, proctest.SyntheticStudy(number, size)[sent:]...)
				}
				sent = size
				store(t, m, images)
				testsite.Await(t, catchUpTimeout, func() error { return archive.CheckHas(testsite.UIDs(images)) })
			}
			testsite.Await(t, catchUpTimeout, m.CheckIdle)
			images, duplicates := archive.CountStored(), archive.CountDuplicates()
			t.Logf("%.2f uploads for each of %d images", float64(images+duplicates)/float64(images), images)
			if withSetting && duplicates > 0 {
				t.Error("the setting has sent images twice")
			}
		})
	}
}

// peakMemory returns the largest resident size of the process so far, in MiB.
func (m *member) peakMemory() int {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", m.Pid))
	must(m.site.T, err)
	kibibytes, _ := strconv.Atoi(string(peakMemoryLine.FindSubmatch(status)[1]))
	return kibibytes >> 10
}

// The restart is the hardest moment, because the plugin then reads the whole list at once.
func TestScale_OrthancRespondsWithALongQueue(t *testing.T) {
	s := newSite(t)
	s.AddServer(server, true).Down()
	m := s.newMember("orthanc", nil)
	m.Start()
	const studySize = 50
	store(t, m, studies(*queueFlag/studySize, studySize))
	m.awaitListed(*queueFlag / studySize)
	m.Terminate()

	watch := func(isDone func() bool) (longestWait time.Duration) {
		for endsAt := time.Now().Add(10 * time.Second); time.Now().Before(endsAt); time.Sleep(20 * time.Millisecond) {
			sentAt := time.Now()
			must(t, m.Get(t.Context(), "/studies?since=0&limit=10", new([]string)))
			longestWait = max(longestWait, time.Since(sentAt))
			if !isDone() {
				endsAt = time.Now().Add(10 * time.Second)
			}
		}
		return longestWait
	}
	m.Start()
	startedAt := time.Now()
	var queued int
	longestWait := watch(func() bool {
		status, err := m.queue(server)
		must(t, err)
		queued = status.Instances
		return !status.More && queued > 0 || time.Since(startedAt) > catchUpTimeout
	})
	readingTime, withPlugin := time.Since(startedAt)-10*time.Second, m.peakMemory()
	m.Terminate()
	m.removePlugin()
	m.Start()
	watch(func() bool { return true })
	added := withPlugin - m.peakMemory()
	t.Logf("%d images are queued and were read in %v; the longest request took %v, and the plugin adds %d MiB",
		queued, readingTime.Round(time.Second), longestWait.Round(time.Millisecond), added)
	if queued < *queueFlag*9/10 || added > 200 { // The first studies have failed, and do not count as queued.
		t.Error("want nearly all images to be queued, in at most 200 MiB")
	}
}

func TestScale_TurningItOnSendsNoStoredStudy(t *testing.T) {
	s := newSite(t)
	s.AddServer(server, false)
	m := s.newMember("orthanc", nil)
	m.Start()
	old := store(t, m, studies(*queueFlag/10, 1))
	m.Terminate()
	time.Sleep(time.Second) // A start sends the images of its own second.

	archive := s.AddServer(server, true)
	m.Config.Plugins = append(m.Config.Plugins, s.PluginPath("libHousekeeper.so"))
	m.Config.Settings["Housekeeper"] = map[string]any{"Enable": true, "Force": true, "ThrottleDelay": 0}
	m.Config.Settings["StorageCompression"] = true // Housekeeper then stores each file again.
	m.Start()
	for _, image := range old[:10] {
		must(t, m.Post(t.Context(), "/studies/"+image.ParentStudy+"/reconstruct", map[string]any{"ReconstructFiles": true}, nil))
	}
	testsite.Await(t, time.Hour, func() error {
		if !strings.Contains(m.Log(1<<20), "Housekeeper: finished processing all changes") {
			return fmt.Errorf("the housekeeper has not finished:\n%s", m.Log(2000))
		}
		return nil
	})
	last := proctest.SyntheticStudy(*queueFlag, 1)
	store(t, m, last)
	testsite.Await(t, time.Minute, func() error { return archive.CheckHas(testsite.UIDs(last)) })
	m.awaitQueued(server, 0)
	if images := archive.CountStored(); images != 1 {
		t.Errorf("the archive has %d images, want only the one that is new", images)
	}
}
