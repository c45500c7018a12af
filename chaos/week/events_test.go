//go:build chaos

package week

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/idptest"
)

const (
	outageTime = 30 * time.Second
	// slowFailures is how often a study fails at a gateway before its archive returns.
	slowFailures = 5
	// hangTime is the most that an archive hangs. It ends before the plugin gives an upload up.
	hangTime = 3 * time.Minute
)

func (p *play) apply(e Event) {
	map[Kind]func(Event){
		QuietDay:       func(e Event) { p.modalities.send(e.Studies...) },
		Reload:         p.reload,
		Restart:        func(e Event) { p.interrupt(e, len(p.orthancs), (*testsite.Orthanc).Terminate) },
		Kill:           func(e Event) { p.interrupt(e, 1, func(o *testsite.Orthanc) { o.Kill() }) },
		ProviderOutage: p.failProvider,
		ArchiveOutage:  p.failArchive,
		SlowFailures:   p.failSlowly,
		HangAndRestart: p.hangAndRestart,
	}[e.Kind](e)
}

// reload reloads the configuration while studies arrive.
func (p *play) reload(e Event) {
	wait := p.modalities.sendMeanwhile(e.Studies)
	if err := p.orthancs[e.Orthanc].Post(p.T.Context(), "/dicomweb-oauth/reload", struct{}{}, nil); err != nil {
		p.T.Error(err)
	}
	wait()
}

// interrupt ends and starts a number of Orthancs in turn. Each ends while it receives studies, and while the
// site waits for an archive's response.
func (p *play) interrupt(e Event, orthancs int, end func(*testsite.Orthanc)) {
	index := e.Orthanc
	for studies := range slices.Chunk(e.Studies, len(e.Studies)/orthancs) {
		studies = slices.Clone(studies) // The builds share the plan.
		for i := range studies {
			studies[i].Orthanc = index
		}
		archive := p.archives[e.Archive]
		respond := archive.Stall()
		received := archive.CountReceived()
		p.modalities.send(studies[0])
		p.awaitUpload(archive, received)
		wait := p.modalities.sendMeanwhile(studies[1:])
		end(p.orthancs[index])
		respond()
		p.orthancs[index].Start()
		wait()
		index = (index + 1) % len(p.orthancs)
	}
}

// awaitUpload waits until an archive has received more than a number of images. A build that sends nothing
// shows in the counts, so the week goes on after the timeout.
func (p *play) awaitUpload(archive *stow.Archive, received int) {
	err := testsite.Poll(stepTimeout, func() error {
		if archive.CountReceived() == received {
			return fmt.Errorf("no upload has reached %s", archive.Name)
		}
		return nil
	})
	if err != nil {
		p.T.Log(err)
	}
}

// failProvider sends the studies when the last token is about to expire.
func (p *play) failProvider(e Event) {
	p.Provider.Always(idptest.Response{Kind: idptest.Empty, Status: http.StatusServiceUnavailable})
	time.Sleep(tokenLifetime - stableAge)
	p.modalities.send(e.Studies...)
	time.Sleep(outageTime)
	p.Provider.ClearScript()
}

func (p *play) failArchive(e Event) {
	archive := p.archives[e.Archive]
	archive.SetMode(p.T, stow.Down)
	p.modalities.send(e.Studies...)
	time.Sleep(outageTime)
	archive.SetMode(p.T, stow.Healthy)
}

// failSlowly gives each build the same number of failures, because each of them can shrink the study's jobs.
func (p *play) failSlowly(e Event) {
	archive := p.archives[e.Archive]
	archive.TimeOutUploads(slowFailures)
	earlier := len(archive.UploadSizes())
	p.modalities.send(e.Studies...)
	deadline := time.Now().Add(drainTimeout)
	for len(archive.UploadSizes()) == earlier && time.Now().Before(deadline) {
		if p.isWaiting() {
			p.orthancs[0].Resend()
		}
		time.Sleep(drainInterval)
	}
	p.drain()
	sizes := archive.UploadSizes()[earlier:]
	p.T.Logf("after the slow failures, the number of images in a job went through %v", slices.Compact(slices.Clone(sizes)))
	p.counts.JobsAfterSlowFailures += len(sizes)
}

// isWaiting reports whether a study is listed, and nothing is being sent.
func (p *play) isWaiting() bool {
	list := p.readList(p.orthancs[0])
	isSending := slices.ContainsFunc(list.Studies, func(study diagnosis.UnsentStudy) bool { return study.Sending })
	return list.Total > 0 && !isSending && p.orthancs[0].CheckIdle() == nil
}

// hangAndRestart restarts an Orthanc just after studies have arrived, while one archive hangs. The other
// Orthancs are down for maintenance, because they would take over its work.
func (p *play) hangAndRestart(e Event) {
	restarted := p.orthancs[e.Orthanc]
	others := slices.Delete(slices.Clone(p.orthancs), e.Orthanc, e.Orthanc+1)
	for _, o := range others {
		o.Terminate()
	}
	respond := p.archives[e.Archive].Stall()
	working := p.archives[1-e.Archive]
	resume := working.Stall() // On a busy machine, it would otherwise get the first studies before the restart.
	earlier := len(p.modalities.sentUIDs)
	p.modalities.send(e.Studies...)
	restarted.Terminate()
	resume()
	restarted.Start()

	uids := p.modalities.sentUIDs[earlier:]
	_ = testsite.Poll(hangTime, func() error { return working.CheckHas(uids) }) // The count has the result.
	p.counts.Blocked += countMissing(working, uids)
	respond()
	for _, o := range others {
		o.Start()
	}
}
