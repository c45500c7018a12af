package resend

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
)

var (
	randomSeeds  = flag.Uint64("resend.seeds", 12, "the number of random histories to run")
	firstSeed    = flag.Uint64("resend.first", 0, "the seed of the first random history")
	randomEvents = flag.Int("resend.events", 40, "the number of events in a random history")
)

// slowStudy is sent ahead of other instances to keep their job open.
const slowStudy = "slow"

// randomHistory drives a fleet through random events, and remembers what its users have asked for.
type randomHistory struct {
	*site
	random *rand.Rand
	fleet  []*member
	// restarts is false in some histories, because a restart frees an instance that is stuck.
	restarts bool

	wanted    map[string]bool // by instance
	cancelled map[string]bool // These instances had only a job that was cancelled in the queue.
	arrived   map[string]bool
	studies   []string
	release   func() // It ends the hang of the archive, and is nil if there is none.
	// releaseSlowJobs ends the hang of the jobs that begin with slowStudy, and is nil if there is none.
	releaseSlowJobs func()
}

func TestRandomHistory_EveryInstanceArrivesOrIsListed(t *testing.T) {
	seeds := limitSeeds(t, *randomSeeds)
	for seed := *firstSeed; seed < *firstSeed+seeds; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			inSite(t, func(s *site) {
				s.slowDownSomeSearches(seed)
				h := &randomHistory{
					site: s, random: rand.New(rand.NewPCG(seed, 0)), restarts: seed%7 >= 2,
					wanted: map[string]bool{}, cancelled: map[string]bool{}, arrived: map[string]bool{},
				}
				options := orthancOptions{manual: seed%3 == 0, historySize: []int{1, 10, 1000}[h.random.IntN(3)], workers: 1 + h.random.IntN(3)}
				if isAlone := seed%5 < 2; isAlone { // In a fleet, the others deliver what is stuck in one Orthanc.
					h.fleet = []*member{s.start(options)}
				} else {
					h.fleet = s.startFleet(options, seed%2 == 0)
				}
				s.store(slowStudy)
				for range *randomEvents {
					h.applyRandomEvent()
					s.wait(2*journalPause + time.Duration(h.random.ExpFloat64()*float64(400*time.Millisecond)))
					for _, m := range h.fleet {
						m.checkSendStates()
					}
				}
				h.checkWaitingInstancesArrive()
				h.restartAndCheck()
			})
		})
	}
}

func (h *randomHistory) applyRandomEvent() {
	index := h.random.IntN(len(h.fleet))
	m := h.fleet[index]
	switch event := h.random.IntN(100); {
	case event < 30:
		h.sendNewStudy(m)
	case event < 34:
		h.sendListedInstanceSlowly(m, Selection{})
	case event < 36:
		h.endSlowJobs()
	case event < 45:
		h.resendInHalves(m)
	case event < 50 && len(h.studies) > 0:
		h.sendAgain(m, h.studies[h.random.IntN(len(h.studies))])
	case event < 62:
		h.changeArchiveBehaviour()
	case event < 70:
		h.sendAndCancel(m)
	case event < 78:
		h.continueJob(m)
	case event < 82 && len(h.studies) > 0:
		m.delete(h.studies[h.random.IntN(len(h.studies))])
	case event < 88:
		_, _ = m.engine.Resend(h.Context(), Selection{})
	case event < 96 && !h.restarts:
		h.resendInHalves(m)
	case event < 92:
		h.fleet[index] = m.restartAfter((*member).stop)
	case event < 96:
		h.fleet[index] = m.restartAfter((*member).kill)
	case event < 97:
		h.wait(3 * retryDelay)
	case len(h.studies) > 0:
		m.setUnreadable(h.studies[h.random.IntN(len(h.studies))]+".1", fmt.Sprintf("s%d.0", len(h.studies)))
	}
}

func (h *randomHistory) sendNewStudy(m *member) {
	study := fmt.Sprint("s", len(h.studies))
	instances := numbered(study+".%d", 2+h.random.IntN(7))
	h.store(instances...)
	h.studies = append(h.studies, study)
	j := m.submit("pacs", nil, study)
	if h.random.IntN(8) == 0 {
		h.locked(func() { j.readLimit = 1 })
	}
	for _, id := range instances {
		h.wanted[id] = true
	}
}

func (h *randomHistory) sendAgain(m *member, study string) {
	h.locked(func() {
		if len(h.db.expandLocked(study)) > 0 {
			m.orthanc.submitLocked("pacs", nil, []string{study})
		}
	})
}

// listed returns the selected entries without waiting for a refresh.
func (m *member) listed(selection Selection) (entries []Entry) {
	m.engine.rt.WithLock(func() {
		for _, g := range m.engine.backlog.Select(selection) {
			entries = append(entries, m.engine.entryOfLocked(g))
		}
	})
	return entries
}

// randomWaitingEntry returns one of the selected entries that are waiting, if there is any.
func (h *randomHistory) randomWaitingEntry(m *member, selection Selection) (entry Entry, found bool) {
	selection.State = StateWaiting
	entries := m.listed(selection)
	if len(entries) == 0 {
		return Entry{}, false
	}
	return entries[h.random.IntN(len(entries))], true
}

// sendListedInstanceSlowly starts a user's job that overlaps with the resends of a waiting instance.
func (h *randomHistory) sendListedInstanceSlowly(m *member, selection Selection) {
	entry, found := h.randomWaitingEntry(m, selection)
	if !found {
		return
	}
	if h.releaseSlowJobs == nil {
		h.releaseSlowJobs = h.hang(slowStudy)
	}
	instance := entry.Instances[h.random.IntN(len(entry.Instances))]
	h.locked(func() { m.orthanc.submitLocked("pacs", nil, []string{slowStudy, instance}) })
}

func (h *randomHistory) endSlowJobs() {
	if h.releaseSlowJobs != nil {
		h.releaseSlowJobs()
		h.releaseSlowJobs = nil
	}
}

// resendInHalves resends a study to an archive that fails it as a whole. A user's job takes one of
// its instances at some point of the halving.
func (h *randomHistory) resendInHalves(m *member) {
	entry, found := h.randomWaitingEntry(m, Selection{})
	if !found {
		return
	}
	h.healArchive()
	h.endSlowJobs()
	h.failWholeUploads()
	selection := Selection{Study: entry.Study}
	_, _ = m.engine.Resend(h.Context(), selection)
	h.wait(time.Duration(h.random.Int64N(int64(700 * time.Millisecond))))
	h.sendListedInstanceSlowly(m, selection)
	h.wait(time.Duration(h.random.Int64N(int64(5 * time.Second))))
	if h.random.IntN(2) == 0 { // The user's job then meets the same failure.
		h.endSlowJobs()
		h.wait(time.Second)
	}
}

// failWholeUploads makes the archive fail uploads in one of the ways that lead to halving.
func (h *randomHistory) failWholeUploads() {
	failure := upload.Result{Failed: true, Divisible: true, Others: []upload.Outcome{upload.OutcomeUnknown, upload.OutcomeRefused}[h.random.IntN(2)]}
	fails := func([]string) bool { return true }
	switch h.random.IntN(4) {
	case 0:
		failure = upload.Result{Failed: true, TooLarge: true, Others: upload.OutcomeRefused}
		fails = func(instances []string) bool { return len(instances) > 2 }
	case 1:
		fails = func(instances []string) bool {
			return slices.ContainsFunc(instances, func(id string) bool { return strings.HasSuffix(id, ".1") })
		}
	}
	h.respond(func(instances []string) *upload.Result {
		if fails(instances) {
			return &failure
		}
		return nil
	})
}

func (h *randomHistory) sendAndCancel(m *member) {
	instance := fmt.Sprintf("mistake%d.1", len(h.cancelled))
	j := m.submit("pacs", nil, instance)
	h.wait(0)
	h.locked(func() { h.cancelled[instance] = j.state == orthanc.JobPending })
	if h.cancelled[instance] {
		m.cancelOverHTTP(j)
	}
}

// continueJob resumes a paused job, or resubmits one that has failed.
func (h *randomHistory) continueJob(m *member) {
	h.locked(func() {
		for _, id := range slices.Sorted(maps.Keys(m.orthanc.jobs)) {
			if j := m.orthanc.jobs[id]; j.state == orthanc.JobPaused || j.state == orthanc.JobFailed && !j.cancelled {
				m.orthanc.enqueueLocked(j)
				return
			}
		}
	})
}

func (h *randomHistory) healArchive() {
	if h.release != nil {
		h.release()
		h.release = nil
	}
	h.setDown(false)
	h.respond(nil)
}

func (h *randomHistory) changeArchiveBehaviour() {
	h.healArchive()
	switch h.random.IntN(5) {
	case 0:
		h.setDown(true)
	case 1:
		h.release = h.hang("")
	case 2:
		others := []upload.Outcome{upload.OutcomeFailed, upload.OutcomeUnknown, upload.OutcomeOmitted, upload.OutcomeRefused}[h.random.IntN(4)]
		divisible := h.random.IntN(2) == 0
		h.respond(func(instances []string) *upload.Result {
			return &upload.Result{Failed: true, Divisible: divisible, Others: others, Images: map[dicomweb.Image]upload.Outcome{{ID: instances[0]}: upload.OutcomeStored}}
		})
	case 3:
		h.failWholeUploads()
	}
}

// checkWaitingInstancesArrive ends all faults, and checks that the running engines deliver what they
// list as waiting. It comes before the restart, which would free an instance that is stuck.
func (h *randomHistory) checkWaitingInstancesArrive() {
	h.healArchive()
	h.endSlowJobs()
	for _, m := range h.fleet {
		m.setUnreadable()
	}
	h.wait(time.Minute) // The jobs that have met a fault are settled meanwhile.
	waiting := h.waitingEntries()
	for deadline := time.Now().Add(2 * schedule.MaxRetryDelay); len(h.waitingEntries()) > 0 && time.Now().Before(deadline); {
		for _, m := range h.fleet {
			if m.orthanc.manual {
				_, _ = m.engine.Resend(h.Context(), Selection{State: StateWaiting})
			}
		}
		h.wait(time.Minute)
	}
	for _, entry := range h.waitingEntries() {
		h.Errorf("%+v is stuck", entry)
	}
	h.noteArrivals()
	for _, entry := range waiting {
		for _, id := range entry.Instances {
			var exists bool
			h.locked(func() { exists = h.db.instances[id] != nil })
			if exists && !h.arrived[id] {
				h.Errorf("%s was waiting, and has not arrived", id)
			}
		}
	}
	for _, m := range h.fleet {
		if progress := m.engine.Progress(); progress.Remaining > 0 {
			h.Errorf("a resend does not end: %+v", progress)
		}
	}
}

func (h *randomHistory) waitingEntries() (entries []Entry) {
	for _, m := range h.fleet {
		entries = append(entries, m.listed(Selection{State: StateWaiting})...)
	}
	return entries
}

func (h *randomHistory) noteArrivals() {
	for _, id := range h.takeStored() {
		h.arrived[id] = true
	}
}

// restartAndCheck resends everything after a restart. After that, only deleted instances may be missing.
func (h *randomHistory) restartAndCheck() {
	for i, m := range h.fleet { // This turns paused jobs into held studies.
		h.fleet[i] = m.restartAfter((*member).stop)
	}
	h.wait(time.Minute)
	h.resendWantedStudies()
	h.noteArrivals()
	for id := range h.arrived {
		if delete(h.wanted, id); h.cancelled[id] {
			h.Errorf("%s was cancelled, and has arrived", id)
		}
	}
	for _, m := range h.fleet {
		for _, entry := range m.engine.List(h.Context()) {
			if entry.State != StateLost && entry.Hold != HoldCancelled || m.logged("level=ERROR") > 0 {
				h.Errorf("%+v is left; log: %s", entry, &m.log)
			}
			for _, id := range entry.Instances {
				delete(h.wanted, id)
			}
		}
	}
	if len(h.wanted) > 0 {
		h.Errorf("these instances have not arrived and are not listed: %v", slices.Sorted(maps.Keys(h.wanted)))
	}
}

func (h *randomHistory) resendWantedStudies() {
	m := h.fleet[0]
	for _, entry := range m.engine.List(h.Context()) {
		if entry.Hold != HoldCancelled {
			_, _ = m.engine.Resend(h.Context(), Selection{Study: entry.Study})
		}
	}
	h.wait(3 * time.Minute)
}
