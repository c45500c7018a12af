//go:build chaos

package week

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/ops/admin"
)

const (
	// stableAge keeps a study together even on a busy machine.
	stableAge     = 10 * time.Second
	tokenLifetime = time.Minute
	// drainTimeout covers two retries, each after the plugin's five minutes.
	drainTimeout = 12 * time.Minute
	// stepTimeout bounds a wait for something that takes seconds on an idle machine.
	stepTimeout = 5 * time.Minute
	// drainInterval is long, because each check makes the plugin read the database.
	drainInterval = 2 * time.Second
)

// play is the week of one build on one site.
type play struct {
	*testsite.Site
	plan       Plan
	archives   []*stow.Archive
	orthancs   []*testsite.Orthanc
	modalities *modalities

	counts Counts
	// hasBacklog is true if the previous event has ended at its deadline. The next one waits only briefly.
	hasBacklog bool
}

func newPlay(t *testing.T, plan Plan, plugin string) *play {
	p := &play{plan: plan, Site: testsite.New(t, testsite.Options{TokenLifetime: tokenLifetime, StopGrace: stepTimeout, KeepsLogs: true})}
	p.Plugin = plugin
	p.Settings["StableAge"] = stableAge.Seconds()
	p.Settings["ConcurrentJobs"] = 5 // Each archive can have two jobs.
	p.archives = []*stow.Archive{p.AddServer("local", true), p.AddServer("cloud", true)}
	p.modalities = &modalities{t: t, folder: t.TempDir()}
	if plan.Orthancs > 1 {
		p.StartDatabase()
	}
	for i := range plan.Orthancs {
		o := p.NewOrthanc(fmt.Sprint("orthanc-", i+1), nil)
		p.modalities.ports = append(p.modalities.ports, o.OpenDICOMPort())
		p.orthancs = append(p.orthancs, o)
	}
	if plan.Orthancs > 1 {
		p.shareTokens()
	}
	for _, o := range p.orthancs {
		o.Start()
	}
	return p
}

func (p *play) shareTokens() {
	const secret = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="
	peers := make([]string, len(p.orthancs))
	for i, o := range p.orthancs {
		port := p.TakePort()
		peers[i] = fmt.Sprint("127.0.0.1:", port)
		o.SectionSettings = map[string]any{
			"CacheBackend": "gossip",
			"Gossip":       map[string]any{"BindAddr": "127.0.0.1", "BindPort": port, "Peers": peers, "SecretKey": secret},
		}
	}
}

func (p *play) run() Counts {
	for _, event := range p.plan.Events {
		startedAt := time.Now()
		p.apply(event)
		p.drain()
		p.updateCounts()
		p.T.Logf("%s %s, %.0f s; so far: %+v", startedAt.Format(time.TimeOnly), event.Kind, time.Since(startedAt).Seconds(), p.counts)
	}
	return p.counts
}

// drain waits until nothing is left to send. At the deadline, it counts what is left.
func (p *play) drain() {
	deadline := time.Now().Add(drainTimeout)
	if p.hasBacklog {
		deadline = time.Now().Add(time.Minute)
	}
	err := p.checkDrained()
	for ; err != nil && time.Now().Before(deadline); err = p.checkDrained() {
		time.Sleep(drainInterval)
	}
	p.hasBacklog = err != nil
	if p.hasBacklog {
		p.T.Logf("at the deadline: %v", err)
		p.countBacklog()
	}
}

// checkDrained does not wait for the images that Orthanc has never stored, because those cannot arrive.
func (p *play) checkDrained() error {
	var statistics struct{ CountInstances int }
	if err := p.orthancs[0].Get(p.T.Context(), "/statistics", &statistics); err != nil {
		return err
	}
	for _, archive := range p.archives {
		if stored := archive.CountStored(); stored < statistics.CountInstances {
			return fmt.Errorf("%s has %d of Orthanc's %d images", archive.Name, stored, statistics.CountInstances)
		}
	}
	for _, o := range p.orthancs {
		list, err := o.Unsent()
		if listed, _ := countUnsent(list); listed > 0 {
			return fmt.Errorf("%s lists or queues %d images: %+v", o.Name, listed, list.Studies)
		}
		if err := cmp.Or(err, o.CheckIdle()); err != nil {
			return err
		}
	}
	return nil
}

// countBacklog keeps the highest counts, because Orthancs on one database list the same images.
func (p *play) countBacklog() {
	for _, o := range p.orthancs {
		list := p.readList(o)
		listed, held := countUnsent(list)
		p.counts.Listed = max(p.counts.Listed, listed)
		p.counts.Held = max(p.counts.Held, held)
		p.T.Logf("%s lists %+v", o.Name, list.Studies)
	}
}

func (p *play) readList(o *testsite.Orthanc) (list admin.UnsentList) {
	testsite.Await(p.T, stepTimeout, func() (err error) {
		list, err = o.Unsent()
		return err
	})
	return list
}

// countUnsent counts an entry whose images are unknown as one image. The queue of Forward includes most of the
// listed images, so the two are not added.
func countUnsent(list admin.UnsentList) (listed, held int) {
	for _, study := range list.Studies {
		listed += max(1, study.Instances)
		if study.Hold != "" {
			held += max(1, study.Instances)
		}
	}
	queued := 0
	for _, queue := range list.Forward {
		queued += queue.Instances
	}
	return max(listed, queued), held
}

// updateCounts reads the records of the senders, the archives and the provider.
func (p *play) updateCounts() {
	p.counts.Missing = 0
	p.counts.Repeated = 0
	p.counts.Jobs = -p.counts.JobsAfterSlowFailures
	for _, archive := range p.archives {
		p.counts.Missing += countMissing(archive, p.modalities.sentUIDs)
		p.counts.Repeated += archive.CountDuplicates()
		p.counts.Jobs += len(archive.UploadSizes())
	}
	p.counts.TokenRequests = p.Provider.Counts().Total
}

func countMissing(archive *stow.Archive, uids []string) int {
	return len(slices.DeleteFunc(slices.Clone(uids), archive.Has))
}
