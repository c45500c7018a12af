//go:build chaos

package forward

import (
	"errors"
	"flag"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

var longOutageFlag = flag.Duration("forward.long-outage", time.Minute, "how long the archive, the provider or the network is down")

const (
	outageStudies = 67
	// burstStudies are sent at once before the restart. Orthanc runs two jobs at a time, so the others wait.
	burstStudies = 12
	// recoveryTimeout is the promise for the time from the end of the outage to the arrival of the last study.
	recoveryTimeout = 10 * time.Minute
)

// longOutage is an Orthanc with Resend whose user sends studies during an outage.
type longOutage struct {
	*testsite.Site
	orthanc   *testsite.Orthanc
	archive   *stow.Archive
	submitted [][]string // It has the SOP Instance UIDs of each study.
}

func TestLongOutage_EachStudyArrivesOnceAfterTheEnd(t *testing.T) {
	testenv.RequireCommand(t, "nft")
	if !testenv.InNetworkNamespace(t, "-forward.long-outage="+longOutageFlag.String()) {
		return
	}
	subtests := map[string]func(*testing.T){}
	for name, begin := range map[string]func(*longOutage) (end func()){
		"archive":  (*longOutage).stopArchive,
		"provider": (*longOutage).stopProvider,
		"network":  (*longOutage).cutNetwork,
	} {
		subtests[name] = func(t *testing.T) { newLongOutage(t).run(begin) }
	}
	runSideBySide(t, subtests)
}

func newLongOutage(t *testing.T) *longOutage {
	// The tokens expire during an outage of the provider.
	o := &longOutage{Site: testsite.New(t, testsite.Options{IsNested: true, Resend: true, UsesTLS: true, TokenLifetime: 20 * time.Second})}
	o.archive = o.AddServer(server, false)
	o.orthanc = o.NewOrthanc("orthanc", nil)
	o.orthanc.Start()
	return o
}

func (o *longOutage) stopArchive() (end func()) {
	o.archive.Down()
	return func() { must(o.T, o.archive.Up()) }
}

func (o *longOutage) stopProvider() (end func()) {
	o.ProviderServer.Down()
	return func() { must(o.T, o.ProviderServer.Up()) }
}

func (o *longOutage) cutNetwork() (end func()) {
	restoreArchive := dropPackets(o.T, o.archive.URL)
	restoreProvider := dropPackets(o.T, o.ProviderServer.URL)
	dialer := net.Dialer{Timeout: time.Second}
	_, err := dialer.DialContext(o.T.Context(), "tcp", parseURL(o.T, o.archive.URL).Host)
	if timeout, ok := errors.AsType[net.Error](err); !ok || !timeout.Timeout() {
		o.T.Fatalf("packets do not vanish: %v", err)
	}
	return func() {
		restoreArchive()
		restoreProvider()
	}
}

func (o *longOutage) run(begin func(*longOutage) (end func())) {
	t := o.T
	o.submit(o.storeStudy(0)) // The plugin gets a token and opens its connections.
	testsite.Await(t, time.Minute, o.checkAllArrived)
	o.submitted = nil

	end := begin(o)
	o.sendThroughOutage()
	arrived, _ := o.countStudies()
	late := outageStudies - arrived
	end()
	endedAt := time.Now()
	if late < outageStudies/2 {
		t.Errorf("%d of %d studies were late: that was no outage", late, outageStudies)
	}
	if err := testsite.Poll(recoveryTimeout, o.checkAllArrived); err != nil {
		t.Error(err)
	}
	arrived, repeated := o.countStudies()
	t.Logf("down for %v: of %d studies, %d were late and %d have arrived, the last one %.1f min after the end",
		*longOutageFlag, outageStudies, late, arrived, o.archive.LastStoredAt().Sub(endedAt).Minutes())
	if repeated > 0 {
		t.Errorf("%d studies were sent again after the archive had confirmed them", repeated)
	}
}

// sendThroughOutage spreads the studies over the outage. Halfway, it sends a burst and restarts Orthanc.
func (o *longOutage) sendThroughOutage() {
	const burstStart, burstEnd = outageStudies / 2, outageStudies/2 + burstStudies
	beganAt := time.Now()
	var stored []string
	for i := range outageStudies {
		isInBurst := i >= burstStart && i < burstEnd
		if !isInBurst {
			time.Sleep(time.Until(beganAt.Add(*longOutageFlag * time.Duration(i) / outageStudies)))
		}
		stored = append(stored, o.storeStudy(i+1))
		// A busy machine stores studies more slowly than their jobs fail, so the burst is submitted as a whole.
		if isInBurst && i < burstEnd-1 {
			continue
		}
		o.submit(stored...)
		stored = nil
		if isInBurst {
			o.restartWithOpenJobs()
		}
	}
	time.Sleep(time.Until(beganAt.Add(*longOutageFlag)))
}

// storeStudy returns Orthanc's id of a new study, which the caller must submit.
func (o *longOutage) storeStudy(number int) string {
	images := withPixels(proctest.SyntheticStudy(number, 2), 16<<10)
	o.submitted = append(o.submitted, testsite.UIDs(images))
	return store(o.T, o.orthanc, images)[0].ParentStudy
}

// submit starts one job for each study.
func (o *longOutage) submit(studies ...string) {
	for _, study := range studies {
		_, err := o.orthanc.Submit(o.T.Context(), server, study)
		must(o.T, err)
	}
}

func (o *longOutage) restartWithOpenJobs() {
	states, err := o.orthanc.JobStates()
	must(o.T, err)
	if !slices.Contains(states, "Running") || !slices.Contains(states, "Pending") {
		o.T.Errorf("no job is running, or none is waiting, when Orthanc is restarted: %v", states)
	}
	o.orthanc.Terminate()
	o.orthanc.Start()
}

// countStudies returns how many studies have arrived completely, and how many have an image that arrived twice.
func (o *longOutage) countStudies() (arrived, repeated int) {
	for _, uids := range o.submitted {
		if o.archive.CheckHas(uids) == nil {
			arrived++
		}
		if slices.ContainsFunc(uids, func(uid string) bool { return o.archive.Copies(uid) > 1 }) {
			repeated++
		}
	}
	return arrived, repeated
}

// checkAllArrived returns an error unless all studies have arrived and nothing is left to send.
func (o *longOutage) checkAllArrived() error {
	if arrived, _ := o.countStudies(); arrived < len(o.submitted) {
		return fmt.Errorf("%d of %d studies have arrived", arrived, len(o.submitted))
	}
	list, err := o.orthanc.Unsent()
	if list.Total > 0 {
		return fmt.Errorf("all studies have arrived, but %d are still listed", list.Total)
	}
	return errors.Join(err, o.orthanc.CheckIdle())
}
