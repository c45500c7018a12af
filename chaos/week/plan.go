package week

import (
	"math/rand/v2"
	"slices"
)

// Kind is something that commonly happens to a site.
type Kind string

// The values of Kind.
const (
	QuietDay       Kind = "quiet day"
	Reload         Kind = "reload"
	Restart        Kind = "restart" // Several Orthancs restart one after the other.
	Kill           Kind = "kill"
	ProviderOutage Kind = "provider outage"
	ArchiveOutage  Kind = "archive outage"
	SlowFailures   Kind = "slow 504s"
	HangAndRestart Kind = "hang and restart"
)

// These are the sizes of the pixel data, in bytes.
const (
	smallImageBytes = 20_000
	ctImageBytes    = 512 * 512 * 2
	largeFileBytes  = 55_000_000
)

// Study is a study that a modality sends.
type Study struct {
	Number      int
	ImageBytes  []int
	UsesDCMSend bool // Otherwise, storescu sends it.
	Orthanc     int  // Its sender tries this Orthanc first.
}

// Event is one step of a week, with the studies that are sent during it.
type Event struct {
	Kind    Kind
	Archive int // This archive, 0 or 1, is the one that fails.
	Orthanc int // This Orthanc is the first or only one that stops.
	Studies []Study
}

// Plan is the week of one site.
type Plan struct {
	Site     string
	Orthancs int // Several Orthancs share a PostgreSQL database.
	Events   []Event
}

// NewPlans returns the week of each site. A seed changes the order of the events, their targets and their
// studies, and which site has the kill.
func NewPlans(seed uint64) []Plan {
	p := &planner{random: rand.New(rand.NewPCG(seed, 0))}
	kinds := [][]Kind{
		{QuietDay, Restart, Restart, ProviderOutage, ArchiveOutage, SlowFailures},
		{QuietDay, Restart, ProviderOutage, ArchiveOutage, HangAndRestart},
	}
	killed := p.random.IntN(len(kinds))
	kinds[killed] = append(kinds[killed], Kill)
	return []Plan{p.drawPlan("SQLite", 1, kinds[0]), p.drawPlan("PostgreSQL", 2, kinds[1])}
}

// NewDebian12Plan returns the week of a site that must need no command. It has no kill, which leaves an unchecked entry there.
func NewDebian12Plan(seed uint64) Plan {
	p := &planner{random: rand.New(rand.NewPCG(seed, 0))}
	plan := p.drawPlan("Debian 12", 1, []Kind{QuietDay, Reload, Restart, Restart, ProviderOutage, ArchiveOutage})
	for _, event := range plan.Events { // A restart interrupts the upload of the first study, and the arrival of the fourth.
		event.Studies[0].ImageBytes = slices.Repeat([]int{ctImageBytes}, 300)
		event.Studies[3].ImageBytes = slices.Repeat([]int{ctImageBytes}, 100)
	}
	return plan
}

// planner draws everything in advance, so that the timing of a run cannot change what a build meets.
type planner struct {
	random  *rand.Rand
	studies int
}

func (p *planner) drawPlan(site string, orthancs int, kinds []Kind) Plan {
	plan := Plan{Site: site, Orthancs: orthancs}
	firstArchive := p.random.IntN(2)
	for position, index := range p.random.Perm(len(kinds)) {
		event := Event{Kind: kinds[index], Archive: (firstArchive + position) % 2, Orthanc: p.random.IntN(orthancs)}
		for _, imageBytes := range p.drawStudies(event.Kind, orthancs) {
			p.studies++
			usesDCMSend := p.usesDCMSend(event.Kind, orthancs)
			event.Studies = append(event.Studies, Study{p.studies, imageBytes, usesDCMSend, p.random.IntN(orthancs)})
		}
		plan.Events = append(plan.Events, event)
	}
	return plan
}

// usesDCMSend chooses the sender of the latest study. Only dcmsend loses the images that a stopping Orthanc
// refuses, so it sends most studies during a restart. It never sends to PostgreSQL: Orthanc itself can refuse an
// image there if two transactions conflict, and dcmsend would lose that image with any build.
func (p *planner) usesDCMSend(kind Kind, orthancs int) bool {
	switch {
	case orthancs > 1:
		return false
	case kind == Restart:
		return p.studies%8 != 0
	}
	return p.studies%2 == 0
}

// drawStudies returns the sizes of the images of each study.
func (p *planner) drawStudies(kind Kind, orthancs int) [][]int {
	ct := func(images int) []int { return slices.Repeat([]int{ctImageBytes}, images) }
	large := []int{largeFileBytes, smallImageBytes, smallImageBytes}
	switch kind {
	case Restart, Kill:
		return p.drawSmallStudies(12 * orthancs)
	case SlowFailures:
		return [][]int{ct(600)}
	case HangAndRestart:
		return [][]int{large, large, large}
	case QuietDay:
		return append(p.drawSmallStudies(4), ct(40+p.random.IntN(40)), large)
	default:
		return append(p.drawSmallStudies(4), ct(20+p.random.IntN(20)))
	}
}

func (p *planner) drawSmallStudies(count int) (studies [][]int) {
	for range count {
		studies = append(studies, slices.Repeat([]int{smallImageBytes}, 2+p.random.IntN(4)))
	}
	return studies
}
