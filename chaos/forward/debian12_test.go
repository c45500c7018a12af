//go:build chaos

package forward

import (
	"bytes"
	"flag"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/testkit/compattest"
	"orthanc-oauth/internal/testkit/proctest"
)

var (
	debian12Flag = flag.Bool("forward.debian12", false, "the Orthanc is Debian 12's, so skip the cases with a database plugin")
	stopsFlag    = flag.Int("forward.stops", 20, "number of stops with which the setting is compared with the script")
)

// StartDatabase skips the test on Debian 12, where Forward is refused with a database plugin.
func (s *site) StartDatabase() {
	if *debian12Flag {
		s.T.Skip("Forward needs DICOMweb plugin 1.18 with a database plugin")
	}
	s.Site.StartDatabase()
}

// DICOMweb plugin 1.7 can crash by itself, so the script under the same load is the measure.
func TestDebian12_SettingCrashesAndLosesNoMoreThanTheScript(t *testing.T) {
	var setting, script damage
	var sites sync.WaitGroup
	sites.Go(func() { t.Run("setting", func(t *testing.T) { setting = stopUnderLoad(t, false) }) })
	sites.Go(func() { t.Run("script", func(t *testing.T) { script = stopUnderLoad(t, true) }) })
	sites.Wait()
	t.Logf("after %d stops, the setting has %+v, and the script %+v", *stopsFlag, setting, script)
	if setting.images == 0 || script.images == 0 {
		t.Fatal("a site has imported no image")
	}
	// Two runs of one site differ by a few crashes.
	if setting.missing > 0 || setting.crashes > script.crashes+*stopsFlag/10 {
		t.Error("the setting is worse than the script")
	}
}

type damage struct{ images, missing, duplicates, crashes int }

// stopUnderLoad stops an Orthanc that receives and forwards CT studies. Every fourth stop is during an outage.
func stopUnderLoad(t *testing.T, usesScript bool) (d damage) {
	s := newSite(t)
	archive := s.AddServer(server, !usesScript)
	m := s.newMember("orthanc", map[string]any{"ConcurrentJobs": 4})
	if usesScript {
		maps.Copy(m.Config.Settings, s.scriptSettings(longAgo))
	}
	random := rand.New(rand.NewPCG(1, 0))
	var uids []string
	for stop := range *stopsFlag {
		m.Start()
		archive.SetMode(t, map[bool]stow.Mode{false: stow.Healthy, true: stow.Down}[stop%4 == 3])
		for study := range 4 {
			images := withPixels(proctest.SyntheticStudy(4*stop+study, 2+random.IntN(30)), ctImageBytes)
			if _, err := m.ImportInstances(t.Context(), images); err == nil { // Otherwise Orthanc has crashed.
				uids = append(uids, testsite.UIDs(images)...)
			}
		}
		time.Sleep(time.Duration(random.IntN(3000)) * time.Millisecond)
		_ = m.Signal(syscall.SIGTERM) // It fails after a crash.
		<-m.Done()
		if m.ExitCode() != 0 {
			d.crashes++
			t.Logf("stop %d: %s", stop, m.State())
		}
	}
	archive.SetMode(t, stow.Healthy)
	m.Start()
	timeout := catchUpTimeout
	if usesScript { // It repeats nothing by itself.
		timeout = 10 * time.Second
	}
	_ = testsite.Poll(timeout, func() error { return archive.CheckHas(uids) }) // The count has the result.
	d.images = len(uids)
	d.missing = len(slices.DeleteFunc(uids, archive.Has))
	d.duplicates = archive.CountDuplicates()
	return d
}

func TestDebian12_AnUpgradeSendsNoImageFromBefore(t *testing.T) {
	s := newSite(t)
	archive := s.AddServer(server, true)
	m := s.newMember("orthanc", nil)
	m.UsePlugin(compattest.ReleasesSince(t, "69334c99")[0].Plugin) // It refuses Forward here.
	m.Start()
	store(t, m, proctest.SyntheticStudy(1, 2))
	time.Sleep(time.Second) // Orthanc's log has whole seconds.
	m.Terminate()
	m.UsePlugin(s.Plugin)
	m.Start()
	later := proctest.SyntheticStudy(2, 3)
	store(t, m, later)
	testsite.Await(t, catchUpTimeout, func() error { return archive.CheckHas(testsite.UIDs(later)) })
	m.awaitQueued(server, 0)
	if stored := archive.CountStored(); stored != len(later) {
		t.Errorf("the archive has %d images, want %d", stored, len(later))
	}
}

func TestDebian12_ResendSendsBothLists(t *testing.T) {
	s := newSite(t)
	s.addOrthancArchive()
	m := s.newMember("orthanc", nil)
	m.Start()
	images := studies(2, 3)
	old := store(t, m, images[:3])[0].ParentStudy
	time.Sleep(time.Second) // Orthanc's log has whole seconds.
	m.Terminate()
	s.Servers[server].Forward = true
	s.gate.Down()
	m.Start()
	forwarded := store(t, m, images[3:])[0].ParentStudy
	m.awaitListed(1)
	_, err := m.Submit(t.Context(), server, old, forwarded)
	must(t, err)
	m.awaitListed(2)
	must(t, s.gate.Up())
	const want = "from other jobs, 1 study has arrived"
	if code, output := m.resendAndWait(); code != 0 || !strings.Contains(output, want) || len(s.findMissing(testsite.UIDs(images))) > 0 {
		t.Errorf("resend exits with %d, or images are missing:\n%s", code, output)
	}
	m.awaitListed(0)
}

// recordAPI implements orthanc.Transport for a record without a concurrent writer.
type recordAPI struct{ *member }

func (a recordAPI) Do(request orthanc.Request) (orthanc.Response, error) {
	body, err := a.member.Do(a.site.T.Context(), request.Method, request.URI, "", bytes.NewReader(request.Body))
	if err != nil { // Only the record can be missing.
		return orthanc.Response{}, orthanc.ErrNotFound
	}
	return orthanc.Response{Body: body}, nil
}

func TestVerify_ThePreviousReleaseReadsEveryListOfADrop(t *testing.T) {
	s := newSite(t)
	s.addOrthancArchive()
	s.binary = compattest.Previous(t).Binary
	m := s.newMember("orthanc", nil)
	m.Start()
	client := orthanc.Client{Transport: recordAPI{m}}
	images := proctest.SyntheticStudy(1, 3)
	study := store(t, m, images[:2])[0].ParentStudy
	must(t, m.AwaitStable(t.Context(), study))
	if result := m.verify(); result.exitCode != 1 {
		t.Fatalf("without a record, verify reports %+v", result)
	}
	must(t, droprecord.Withhold(client, study, []string{server, droprecord.EveryServer}))
	must(t, droprecord.SkipQueued(client, study, server))
	rejected := store(t, m, images[2:])[0].ID
	must(t, m.AwaitStable(t.Context(), study))
	must(t, droprecord.Drop{Images: []string{rejected}, IsGivenUp: true}.Write(client, study, server))
	if result := m.verify(); result.exitCode != 0 || result.Selected != 1 {
		t.Errorf("with every kind of list in the record, verify reports %+v", result)
	}
}
