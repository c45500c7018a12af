//go:build chaos

package outages

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

var (
	outageTime  = flag.Duration("outages.time", time.Minute, "how long each outage lasts")
	studiesFlag = flag.Int("outages.studies", 200, "studies that are sent meanwhile, in all")
)

const pluginVar = "ORTHANC_OAUTH_PLUGIN"

const (
	recoveryTimeout = 10 * time.Minute // from the end of the outage to the arrival of the last study
	tokenLifetime   = 20 * time.Second // short, so that tokens expire during a provider outage
	burstSize       = 12               // studies sent at once before the restart; Orthanc runs two jobs at a time
)

// outageResult is one row of the result table.
type outageResult struct {
	outage                   string
	submitted, late, arrived int // late counts the studies that had not arrived when the outage ended
	last                     time.Duration
	twice                    int
}

func TestOutages_EachStudyArrivesOnceAfterTheEnd(t *testing.T) {
	if tools := proctest.FindTools(); os.Getenv(pluginVar) == "" || tools.Orthanc == "" || tools.DicomWeb == "" {
		testenv.SkipOrFail(t, "%s names no plugin, or Orthanc or its DICOMweb plugin are not installed", pluginVar)
	}
	outages := []struct {
		name       string
		begin, end func(s *testSite) error
	}{
		{"archive", func(s *testSite) error { s.archive.Down(); return nil }, func(s *testSite) error { return s.archive.Up() }},
		{"provider", func(s *testSite) error { s.provider.Down(); return nil }, func(s *testSite) error { return s.provider.Up() }},
		{"network", func(s *testSite) error { return s.remote.unplugCable() }, func(s *testSite) error { return s.remote.plugCable() }},
	}
	rows := make([]outageResult, len(outages))
	t.Run("away", func(t *testing.T) {
		for i, o := range outages {
			t.Run(o.name, func(t *testing.T) {
				t.Parallel()
				s := newTestSite(t, o.name)
				rows[i] = s.runOutage(t, *studiesFlag*(i+1)/len(outages)-*studiesFlag*i/len(outages), o.begin, o.end)
				rows[i].outage = o.name
			})
		}
	})
	total := outageResult{outage: "all"}
	table := fmt.Sprintf("away for %v:\n| outage | told | late | arrived | minutes until the last | sent twice |\n|---|---|---|---|---|---|\n", *outageTime)
	for i := range rows {
		total.submitted, total.late, total.arrived = total.submitted+rows[i].submitted, total.late+rows[i].late, total.arrived+rows[i].arrived
		total.last, total.twice = max(total.last, rows[i].last), total.twice+rows[i].twice
	}
	for _, r := range append(rows, total) {
		table += fmt.Sprintf("| %s | %d | %d | %d | %.1f | %d |\n", r.outage, r.submitted, r.late, r.arrived, r.last.Minutes(), r.twice)
	}
	t.Log(table)
}

// testSite is an Orthanc with its archive and its provider.
type testSite struct {
	fleet   *proctest.Fleet
	orthanc *proctest.Orthanc
	conf    proctest.OrthancConfig

	remote    *remoteNetwork // the network of the archive and the provider, or nil if they are on loopback
	archive   *stow.Archive
	provider  *idptest.Server
	submitted [][]string // the SOP instance UIDs of each submitted study
	number    int        // number of the last study
}

func newTestSite(t *testing.T, name string) *testSite {
	t.Helper()
	f, err := proctest.New(context.WithoutCancel(t.Context()), proctest.Options{})
	must(t, err)
	t.Cleanup(f.Close)
	s := &testSite{fleet: f}
	t.Cleanup(func() { s.saveArtifacts(t) })
	ca := s.startServers(t, name == "network")
	file, err := f.WriteFile("ca.pem", ca.PEM())
	must(t, err)
	tools := proctest.FindTools()
	s.conf = proctest.OrthancConfig{
		Tools: tools, Name: name, Plugins: []string{tools.DicomWeb, os.Getenv(pluginVar)},
		Settings: map[string]any{
			"StorageDirectory": f.Dir() + "/storage", "IndexDirectory": f.Dir() + "/storage",
			"DicomWeb": map[string]any{"OAuth": map[string]any{
				"Resend": true,
				"Servers": []any{map[string]any{
					"Name": "pacs", "Url": s.archive.ServiceURL(), "TokenEndpoint": s.provider.URL + "/token",
					"ClientId": "orthanc", "ClientSecret": "secret-of-some-length", "VerifySSL": file,
				}},
			}},
		},
	}
	s.startOrthanc(t)
	return s
}

// startServers starts the archive and the provider, in a remote network if remote is set.
func (s *testSite) startServers(t *testing.T, remote bool) *idptest.CA {
	t.Helper()
	here := func(task func() error) error { return task() }
	addr := "127.0.0.1"
	if remote {
		s.remote = newRemoteNetwork(t)
		here, addr = s.remote.runInside, farAddr
	}
	ca, err := idptest.NewCA()
	must(t, err)
	conf, err := ca.Server(addr)
	must(t, err)
	tokens := idptest.New(idptest.Options{
		Clients: []idptest.Client{{ID: "orthanc", Secrets: []string{"secret-of-some-length"}}}, Lifetime: tokenLifetime,
	})
	must(t, here(func() (err error) {
		if s.archive, err = stow.Listen("pacs", tokens, idptest.ServerOptions{Addr: addr + ":0", TLS: conf}); err == nil {
			s.provider, err = idptest.Listen(tokens, idptest.ServerOptions{Addr: addr + ":0", TLS: conf})
		}
		return err
	}))
	t.Cleanup(s.archive.Close)
	t.Cleanup(s.provider.Close)
	return ca
}

// countStudies returns how many of the submitted studies have arrived completely, and how many have an
// image that arrived more than once.
func (s *testSite) countStudies() (arrived, twice int) {
	for _, uids := range s.submitted {
		if s.archive.CheckHas(uids) == nil {
			arrived++
		}
		if slices.ContainsFunc(uids, func(uid string) bool { return s.archive.Copies(uid) > 1 }) {
			twice++
		}
	}
	return arrived, twice
}

// startOrthanc starts an Orthanc. Each one uses the database of the previous one.
func (s *testSite) startOrthanc(t *testing.T) {
	t.Helper()
	conf := s.conf
	conf.Name = fmt.Sprintf("%s-%d", conf.Name, len(s.fleet.Processes())+1)
	var err error
	s.orthanc, err = s.fleet.StartOrthanc(t.Context(), conf)
	must(t, err)
	must(t, proctest.Eventually(t.Context(), time.Minute, func(ctx context.Context) error { return s.orthanc.CheckServerRegistered(ctx, "pacs") }))
}

// saveArtifacts copies logs and configuration to the test's artifact folder (see -artifacts) if the
// test has failed.
func (s *testSite) saveArtifacts(t *testing.T) {
	if !t.Failed() {
		return
	}
	kept := t.ArtifactDir()
	if err := os.CopyFS(kept, os.DirFS(s.fleet.Dir())); err != nil {
		t.Log(err)
	}
	t.Logf("its folder is kept in %s", kept)
}

// runOutage submits n studies during an outage and waits until they have arrived.
func (s *testSite) runOutage(t *testing.T, n int, beginOutage, endOutage func(*testSite) error) (r outageResult) {
	t.Helper()
	s.submitStudy(t) // obtain a token and open connections first
	must(t, proctest.Eventually(t.Context(), time.Minute, s.checkAllArrived))
	s.submitted = nil

	must(t, beginOutage(s))
	began := time.Now()
	for i := range n {
		restart := n / 2
		if i < restart || i >= restart+burstSize {
			sleepUntil(t, began.Add(*outageTime*time.Duration(i)/time.Duration(n)))
		}
		s.submitStudy(t)
		if i == min(restart+burstSize, n)-1 {
			s.restartOrthanc(t)
		}
	}
	sleepUntil(t, began.Add(*outageTime))
	arrived, _ := s.countStudies()
	r.submitted, r.late = len(s.submitted), len(s.submitted)-arrived
	must(t, endOutage(s))
	ended := time.Now()
	if r.late < n/2 {
		t.Errorf("%d of %d studies were late: that was no outage", r.late, n)
	}
	if err := proctest.Eventually(t.Context(), recoveryTimeout, s.checkAllArrived); err != nil {
		t.Error(err)
	}
	r.arrived, r.twice = s.countStudies()
	r.last = s.archive.LastStoredAt().Sub(ended)
	if r.twice > 0 {
		t.Errorf("%d studies were sent again after the archive had confirmed them", r.twice)
	}
	return r
}

// sleepUntil waits until the given time.
func sleepUntil(t *testing.T, at time.Time) {
	t.Helper()
	select {
	case <-time.After(time.Until(at)):
	case <-t.Context().Done():
		t.Fatal(t.Context().Err())
	}
}

// submitStudy stores a new study in Orthanc and starts a job that sends it.
func (s *testSite) submitStudy(t *testing.T) {
	t.Helper()
	s.number++
	number := strconv.Itoa(s.number)
	study := proctest.Study{UID: "1.2.3." + number}
	var sops []string
	for i := range 2 {
		d := idptest.Instance{
			Class: "1.2.840.10008.5.1.4.1.1.7", SOP: fmt.Sprintf("%s.1.%d", study.UID, i+1), StudyDate: "20260101", Modality: "OT",
			PatientName: "Doe^Jane", PatientID: number, Study: study.UID, Series: study.UID + ".1",
		}
		d.Raw = d.Encode(16 << 10)
		study.Instances, sops = append(study.Instances, d), append(sops, d.SOP)
	}
	id, err := s.orthanc.ImportStudy(t.Context(), study)
	must(t, err)
	must(t, s.orthanc.Post(t.Context(), "/dicom-web/servers/pacs/stow", map[string]any{"Resources": []string{id}, "Synchronous": false}, nil))
	s.submitted = append(s.submitted, sops)
}

// restartOrthanc stops Orthanc while jobs are running and waiting, and starts it again.
func (s *testSite) restartOrthanc(t *testing.T) {
	t.Helper()
	states, err := s.jobStates(t.Context())
	must(t, err)
	if !slices.Contains(states, "Running") || !slices.Contains(states, "Pending") {
		t.Errorf("no job is running, or none is waiting, when Orthanc is restarted: %v", states)
	}
	s.orthanc.Stop()
	if code := s.orthanc.ExitCode(); code != 0 {
		t.Errorf("Orthanc ended by %s", s.orthanc.State())
	}
	s.startOrthanc(t)
}

// jobStates returns the states of Orthanc's jobs.
func (s *testSite) jobStates(ctx context.Context) (states []string, err error) {
	var all []struct{ State string }
	err = s.orthanc.Get(ctx, "/jobs?expand", &all)
	for _, one := range all {
		states = append(states, one.State)
	}
	return states, err
}

// checkAllArrived returns an error unless all studies have arrived and nothing is left to send.
func (s *testSite) checkAllArrived(ctx context.Context) error {
	if arrived, _ := s.countStudies(); arrived < len(s.submitted) {
		return fmt.Errorf("%d of %d studies have arrived", arrived, len(s.submitted))
	}
	var status struct{ Data struct{ Unsent int } }
	err := s.orthanc.Get(ctx, "/dicomweb-oauth/status", &status)
	states, failed := s.jobStates(ctx)
	if err = cmp.Or(err, failed); err != nil {
		return err
	}
	if left := strings.Join(states, " "); status.Data.Unsent > 0 || strings.Contains(left, "ing") {
		return fmt.Errorf("all have arrived, but %d are to be sent again, and jobs are %s", status.Data.Unsent, left)
	}
	return nil
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
