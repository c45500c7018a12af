package resend

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/app/resend/schedule"
	"orthanc-oauth/internal/app/resend/upload"
)

var forwardSeeds = flag.Uint64("resend.forward-seeds", 12, "the number of random histories with Forward")

// uploadTimeout is how long the proxy waits for an archive that never responds.
const uploadTimeout = 5 * time.Minute

// failByName makes the archive fail the studies whose names begin with 500, 502 or 504, and never respond
// to those that begin with "hang". A gateway sends its 504 after a minute.
func (s *site) failByName() {
	s.changeArchive(func(a *fakeArchive) {
		a.delayedFailure = func(study string) (*upload.Result, time.Duration) {
			failure := &upload.Result{Failed: true, Unavailable: true, Others: upload.OutcomeUnknown, Cause: "failure of " + study}
			switch kind, _, _ := strings.Cut(study, "-"); kind {
			case "500":
				failure.Unavailable = false
				failure.Divisible = true
				return failure, 200 * time.Millisecond
			case "502":
				return failure, 200 * time.Millisecond
			case "504":
				failure.TimedOut = true
				return failure, time.Minute
			case "hang":
				failure.TimedOut = true
				return failure, uploadTimeout
			}
			return nil, 0
		}
	})
}

// forwardHistory drives Orthancs with the real forwarder and the real engine through random events.
type forwardHistory struct {
	*site
	random  *rand.Rand
	fleet   []*member
	server  Server
	studies int

	meantFor map[string]string // It holds the Url of each image that must arrive or be listed.
	excused  map[string]bool   // A user's job had these images, which goes to the Url of its own time.
	dropped  map[string]bool
	arrived  map[string]bool // Each has the form "URL INSTANCE".
	// slowJobs is how long the studies so far can occupy the only job worker before a new study has its turn.
	slowJobs   time.Duration
	endUserJob func() // It is nil unless a user's job hangs.
}

func TestRandomForwarding_EveryImageArrivesOrIsListed(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*forwardSeeds; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			inSite(t, func(s *site) {
				s.slowDownSomeSearches(seed)
				h := &forwardHistory{
					site: s, random: rand.New(rand.NewPCG(seed, 1)), server: forwardedPacs,
					meantFor: map[string]string{}, excused: map[string]bool{}, dropped: map[string]bool{}, arrived: map[string]bool{},
				}
				s.failByName()
				options := orthancOptions{manual: true, shared: seed%3 == 0, workers: 2 + 2*h.random.IntN(2), slowWrites: seed%2 == 0}
				h.add(options)
				if options.shared {
					h.add(options)
				}
				for range 20 {
					h.applyRandomEvent()
					s.wait(time.Duration(h.random.ExpFloat64() * float64(3*time.Second)))
					for _, m := range h.fleet {
						m.checkSendStates()
					}
				}
				h.checkGoodStudyArrives()
				h.checkNothingIsMissing()
			})
		})
	}
}

// add starts an Orthanc with an identifier of its own.
func (h *forwardHistory) add(options orthancOptions) {
	h.locked(func() { options.identifier = h.db.nextID("orthanc-") })
	options.host = options.identifier
	options.server = new(h.server)
	h.fleet = append(h.fleet, h.start(options))
}

func (h *forwardHistory) applyRandomEvent() {
	index := h.random.IntN(len(h.fleet))
	m := h.fleet[index]
	event := h.random.IntN(100)
	h.Logf("%s: event %d on Orthanc %d, after %d studies", time.Now().Format(time.TimeOnly), event, index, h.studies)
	switch {
	case event < 22:
		h.receive(m, "good")
	case event < 34:
		kind := []string{"500", "502", "502", "502", "504", "hang"}[h.random.IntN(6)]
		for range 1 + h.random.IntN(3) {
			h.receive(m, kind)
		}
	case event < 44:
		h.setDown(h.random.IntN(3) > 0)
	case event < 50:
		h.restart(index, waysToEnd[[]string{"stop", "crash"}[h.random.IntN(2)]])
	case event < 55:
		h.stopWhileListing(index)
	case event < 59 && m.orthanc.shared:
		h.replaceFleet()
	case event < 63:
		h.reload(Server{Name: "pacs", URL: h.server.URL, Forward: !h.server.Forward})
	case event < 69:
		h.changeURLDuringSubmission(m)
	case event < 75:
		h.startLongUserJob(m)
	case event < 79:
		h.deleteWhenStable(m)
	case event < 84:
		h.dropListedStudy(m)
	case event < 88:
		_, _ = m.engine.Resend(h.Context(), Selection{})
		h.slowJobs *= 4 // A requested resend of each slow study goes ahead of the automatic jobs.
	case event < 94:
		h.checkGoodStudyArrives()
	default:
		h.wait(2 * schedule.MaxPause)
	}
}

// receive stores a new study, and returns its images.
func (h *forwardHistory) receive(m *member, kind string) []string {
	h.studies++
	images := numbered(fmt.Sprintf("%s-%d.%%d", kind, h.studies), 1+h.random.IntN(4))
	m.receive(images...)
	for _, image := range images {
		if h.server.Forward {
			h.meantFor[image] = h.server.URL
		}
	}
	// The job that is running, the oldest study and two retries can go before a new study.
	h.slowJobs = max(h.slowJobs, 4*map[string]time.Duration{"504": time.Minute, "hang": uploadTimeout}[kind])
	return images
}

func (h *forwardHistory) restart(index int, end func(*member)) {
	options := h.fleet[index].orthanc.orthancOptions
	options.server = new(h.server)
	end(h.fleet[index])
	h.fleet[index] = h.start(options)
}

// stopWhileListing stops an Orthanc that is entering many images into the list.
func (h *forwardHistory) stopWhileListing(index int) {
	h.setDown(true)
	for range 40 {
		h.receive(h.fleet[index], "good")
	}
	h.wait(stableAge + time.Duration(h.random.Float64()*float64(2*time.Second)))
	h.restart(index, (*member).stop)
}

// replaceFleet stops all Orthancs for good, before or after others with new identifiers have started.
func (h *forwardHistory) replaceFleet() {
	h.receive(h.fleet[0], "good")
	h.wait(2 * time.Second)
	old := h.fleet
	h.fleet = nil
	if h.random.IntN(2) == 0 {
		h.add(old[0].orthanc.orthancOptions)
	}
	for _, m := range old {
		m.stop()
	}
	for len(h.fleet) < len(old) {
		h.add(old[0].orthanc.orthancOptions)
	}
}

// reload leaves some time before and after, because the dates of changes count whole seconds.
func (h *forwardHistory) reload(server Server) {
	h.wait(time.Second)
	h.server = server
	for _, m := range h.fleet {
		m.configure(server)
	}
	h.wait(2 * time.Second)
}

// changeURLDuringSubmission reloads while Orthanc is accepting the next job, if one comes soon.
func (h *forwardHistory) changeURLDuringSubmission(m *member) {
	h.receive(m, "good")
	moved := Server{Name: "pacs", URL: fmt.Sprintf("https://pacs-%d.example", h.studies), Forward: true}
	h.locked(func() {
		m.orthanc.beforeSubmit = func() { m.configureEngine(moved) }
		m.orthanc.onSubmit = func() { time.Sleep(time.Microsecond) }
	})
	h.wait(stableAge + 2*time.Second)
	h.locked(func() { m.orthanc.beforeSubmit = nil })
	h.reload(moved)
}

// startLongUserJob has a user's job occupy a worker, with an image that is about to be due.
func (h *forwardHistory) startLongUserJob(m *member) {
	if h.endUserJob != nil {
		h.endUserJob()
		h.wait(time.Second)
	}
	image := h.receive(m, "good")[0]
	h.excused[image] = true
	gate := make(chan struct{})
	h.endUserJob = func() { close(gate) }
	h.locked(func() { m.orthanc.submitLocked("pacs", nil, []string{image}).gate = gate })
}

// deleteWhenStable acts as a script in OnStableStudy, which can be a little faster than the plugin.
func (h *forwardHistory) deleteWhenStable(m *member) {
	study := studyOf(h.receive(m, "good")[0])
	h.wait(stableAge - time.Duration(h.random.Float64()*float64(200*time.Millisecond)))
	m.forwarder.StudyStable(study)
	m.delete(study)
	h.wait(3 * time.Second) // A crash right after a deletion can hide it.
}

func (h *forwardHistory) dropListedStudy(m *member) {
	isGood := func(e Entry) bool { return strings.HasPrefix(e.Study, "good") && !h.excused[e.Instances[0]] }
	entries := m.listed(Selection{State: StateWaiting})
	i := slices.IndexFunc(entries, isGood)
	if i < 0 {
		return
	}
	var wasDown bool
	h.changeArchive(func(a *fakeArchive) { wasDown = a.down })
	h.setDown(true) // A drop does not stop an upload that has begun.
	if selected, _ := m.engine.Drop(h.Context(), Selection{Study: entries[i].Study}); selected.Studies > 0 {
		h.wait(5 * time.Second)
		h.noteArrivals()
		for _, image := range entries[i].Instances {
			h.dropped[image] = true
		}
	}
	h.setDown(wasDown)
}

func (h *forwardHistory) noteArrivals() {
	var stored []string
	h.changeArchive(func(a *fakeArchive) {
		stored = a.stored
		a.stored = nil
	})
	for _, arrival := range stored {
		url, image, _ := strings.Cut(arrival, " ")
		if h.dropped[image] {
			h.Errorf("%s was sent after it had been dropped", image)
		}
		if h.meantFor[image] != url && !h.excused[image] {
			h.Errorf("%s went to %s, but was meant for %q", image, url, h.meantFor[image])
		}
		h.arrived[arrival] = true
	}
}

// await reports whether a condition becomes true in time.
func (h *forwardHistory) await(timeout time.Duration, condition func() bool) bool {
	for deadline := time.Now().Add(timeout); time.Now().Before(deadline); h.wait(5 * time.Second) {
		if h.noteArrivals(); condition() {
			return true
		}
	}
	return false
}

func (h *forwardHistory) checkGoodStudyArrives() {
	if !h.server.Forward {
		h.reload(Server{Name: "pacs", URL: h.server.URL, Forward: true})
	}
	h.setDown(false)
	images := h.receive(h.fleet[0], "good")
	isMissing := func(image string) bool { return !h.arrived[h.server.URL+" "+image] }
	limit := stableAge + 5*time.Minute + h.slowJobs
	if !h.await(limit, func() bool { return !slices.ContainsFunc(images, isMissing) }) {
		m := h.fleet[0]
		h.Fatalf("%v has not reached a working archive within %v; its entries are %+v, and the summary is %+v",
			images, limit, m.listed(Selection{Study: studyOf(images[0])}), m.engine.Summary().Servers["pacs"])
	}
}

// checkNothingIsMissing wants the good images for the present Url in the archive, and all others at least listed.
func (h *forwardHistory) checkNothingIsMissing() {
	if h.endUserJob != nil {
		h.endUserJob()
	}
	var missing []string
	isComplete := func() bool {
		states := map[string]State{}
		for _, m := range h.fleet {
			for _, entry := range m.listed(Selection{}) {
				for _, image := range entry.Instances {
					states[image] = entry.State
				}
			}
		}
		missing = nil
		for image, url := range h.meantFor {
			isOverdue := states[image] == StateWaiting && strings.HasPrefix(image, "good")
			if !h.arrived[url+" "+image] && !h.dropped[image] && !h.excused[image] && (states[image] == "" || isOverdue) {
				missing = append(missing, image+" "+string(states[image]))
			}
		}
		return len(missing) == 0
	}
	if !h.await(2*schedule.MaxRetryDelay+4*h.slowJobs, isComplete) {
		h.Errorf("these images have neither arrived nor need a decision: %.500s", fmt.Sprint(slices.Sorted(slices.Values(missing))))
	}
}
