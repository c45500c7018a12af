package resend

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
)

var forwardSeeds = flag.Uint64("resend.forward-seeds", 12, "the number of random histories with Forward")

// uploadTimeout is how long the proxy waits for an archive that never responds.
const uploadTimeout = 5 * time.Minute

// failByName makes the archive fail the studies whose names begin with 500, 502 or 504, and never respond
// to those that begin with "hang". A gateway sends its 504 after a minute.
func (s *site) failByName() {
	s.changeArchive(func(a *fakeArchive) {
		a.delayedFailure = func(study string) (*upload.Result, time.Duration) {
			failure := &upload.Result{Failed: true, Unavailable: true, Others: upload.OutcomeUnknown, Cause: cause.Text("failure of " + study)}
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

// failImagesByName makes the archive reject a whole upload with an image whose name ends in "rejected". It
// stores other uploads, except for the images whose names end in "refused" or "unprocessed".
func (s *site) failImagesByName() {
	s.respond(func(ids []string) *upload.Result {
		result := &upload.Result{Cause: cause.Text("the archive stored only a part"), Images: map[dicomweb.Image]upload.Outcome{}}
		for _, id := range ids {
			outcome := upload.OutcomeStored
			switch path.Ext(id) {
			case ".rejected":
				return new(resultOfStatus(http.StatusBadRequest))
			case ".refused":
				outcome = upload.OutcomeRefused
			case ".unprocessed":
				outcome = upload.OutcomeNotProcessed
			}
			result.Images[dicomweb.Image{ID: id}] = outcome
			result.Failed = result.Failed || outcome != upload.OutcomeStored
		}
		if !result.Failed {
			return nil
		}
		return result
	})
}

// isGood reports whether the archive of a forwardHistory stores an image.
func isGood(image string) bool {
	return strings.HasPrefix(image, "good") && !slices.Contains([]string{".rejected", ".refused", ".unprocessed"}, path.Ext(image))
}

// forwardHistory drives Orthancs with the real forwarder and the real engine through random events.
type forwardHistory struct {
	*site
	random  *rand.Rand
	fleet   []*member
	server  Server
	studies int
	crashes int

	// Many bad studies excuse long delays, so most histories have none, or only those of an outage.
	hasBadStudies bool
	badImage      string // If it is not empty, each good study has a further image of this name.
	hasLimits     bool   // The line is limited, and some studies are too large for it.

	meantFor map[string]string // It holds the Url of each image that must arrive or be listed.
	excused  map[string]bool   // A user's job had these images, which goes to the Url of its own time.
	dropped  map[string]bool
	// furtherDropped has the number of images that drops have counted beyond those in dropped, by study.
	furtherDropped map[string]int
	withheld       map[string]decision // by image. The archive's mutex guards it.
	arrivalCount   int
	arrived        map[string]bool // Each has the form "URL INSTANCE".
	// slowJobs is how long the studies so far can occupy the only job worker before a new study has its turn.
	slowJobs   time.Duration
	endUserJob func() // It is nil unless a user's job hangs.
}

func TestRandomForwarding_EveryImageArrivesOrIsListed(t *testing.T) {
	seeds := limitSeeds(t, *forwardSeeds)
	for seed := *firstSeed; seed < *firstSeed+seeds; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			inSite(t, func(s *site) {
				s.slowDownSomeSearches(seed)
				h := &forwardHistory{
					site: s, random: rand.New(rand.NewPCG(seed, 1)), server: forwardedPacs,
					meantFor: map[string]string{}, excused: map[string]bool{}, dropped: map[string]bool{}, arrived: map[string]bool{},
					furtherDropped: map[string]int{}, withheld: map[string]decision{},
				}
				s.changeArchive(func(a *fakeArchive) { a.onOwnUpload = h.forbidWithheld })
				h.chooseFaults(seed)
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
				h.checkNothingIsMissing() // This comes first, because a new study would end any pause.
				h.checkGoodStudyArrives()
			})
		})
	}
}

func (h *forwardHistory) chooseFaults(seed uint64) {
	h.failByName()
	h.failImagesByName()
	switch seed % 5 {
	case 0, 1:
		h.hasBadStudies = true
	case 2:
		h.badImage = []string{"unprocessed", "unprocessed", "refused", "rejected"}[h.random.IntN(4)]
	case 3:
		h.hasLimits = true
		h.slowJobs = 5 * time.Minute
		line := fakeLine{speed: tenMbit, status: []int{0, 400, 500, 502, 504}[h.random.IntN(5)]}
		switch h.random.IntN(4) {
		case 0:
			line.resetInterval = 45 * time.Second
		case 1:
			line.sizeLimit = 20e6
			line.status = []int{0, 413}[h.random.IntN(2)]
		default:
			line.timeLimit = 30 * time.Second
		}
		h.Logf("the line is %+v", line)
		h.setLine(line)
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
	event := h.random.IntN(136)
	h.Logf("%s: event %d on Orthanc %d, after %d studies", time.Now().Format(time.TimeOnly), event, index, h.studies)
	switch {
	case event < 20:
		h.receive(m, "good")
	case event < 24 && !h.hasLimits:
		h.studies++
		h.receiveImages(m, numbered(fmt.Sprintf("good-%d.video%%d", h.studies), 1+h.random.IntN(2)))
	case event < 34 && h.hasLimits:
		h.studies++
		h.receiveImages(m, numbered(fmt.Sprintf("good-%d.mr%%d", h.studies), 8+h.random.IntN(16)))
	case event < 34 && h.hasBadStudies:
		kind := []string{"500", "502", "502", "502", "504", "hang"}[h.random.IntN(6)]
		for range 1 + h.random.IntN(3) {
			h.receive(m, kind)
		}
	case event < 44:
		h.setDown(h.random.IntN(3) > 0)
	case event < 47:
		h.restart(index, (*member).stop)
	case event < 50:
		h.crashes++
		h.restart(index, (*member).kill)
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
	case event < 99:
		h.checkResendAndWait(index)
	case event < 102:
		h.dropHeldImage(m)
	case event < 104:
		h.checkEndOfLongOutage(m)
	case event < 106:
		h.checkNothingIsMissing()
	case event < 120:
		h.withholdStudy(m)
	case event < 124:
		h.dropByServerAfterOutage(m)
	case event < 130 && !h.hasLimits:
		h.receiveLargeFiles(m)
	default:
		h.wait(2 * schedule.MaxPause)
	}
}

// receive stores a new study, and returns its images.
func (h *forwardHistory) receive(m *member, kind string) []string {
	h.studies++
	images := numbered(fmt.Sprintf("%s-%d.%%d", kind, h.studies), 1+h.random.IntN(4))
	h.receiveImages(m, images)
	if kind == "good" && h.badImage != "" {
		h.receiveImages(m, []string{studyOf(images[0]) + "." + h.badImage})
	}
	// The job that is running, the oldest study and two retries can go before a new study.
	h.slowJobs = max(h.slowJobs, 4*map[string]time.Duration{"504": time.Minute, "hang": uploadTimeout}[kind])
	return images
}

func (h *forwardHistory) receiveImages(m *member, images []string) {
	m.receive(images...)
	for _, image := range images {
		if h.server.Forward {
			h.meantFor[image] = h.server.URL
		}
	}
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
	h.finishUserJob()
	image := h.receive(m, "good")[0]
	h.excused[image] = true
	gate := make(chan struct{})
	h.endUserJob = func() { close(gate) }
	h.locked(func() { m.orthanc.submitLocked("pacs", nil, []string{image}).gate = gate })
}

func (h *forwardHistory) finishUserJob() {
	if h.endUserJob != nil {
		h.endUserJob()
		h.endUserJob = nil
		h.wait(time.Second)
	}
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
	canBeDropped := func(e Entry) bool { return strings.HasPrefix(e.Study, "good") && !h.excused[e.Instances[0]] }
	entries := m.listed(Selection{State: StateWaiting})
	i := slices.IndexFunc(entries, canBeDropped)
	if i < 0 {
		return
	}
	var wasDown bool
	h.changeArchive(func(a *fakeArchive) { wasDown = a.down })
	h.setDown(true) // A drop does not stop an upload that has begun.
	if selected, _ := m.engine.Drop(h.Context(), Selection{Study: entries[i].Study}); selected.Studies > 0 {
		h.noteDecision("drop", m, entries[i].Instances)
		h.furtherDropped[entries[i].Study] += max(0, selected.Instances-len(entries[i].Instances))
		h.wait(5 * time.Second)
		if h.hasLimits {
			h.wait(3 * time.Minute)
		}
		h.noteArrivals()
		for _, image := range entries[i].Instances {
			h.dropped[image] = true
		}
	}
	h.setDown(wasDown)
}

// dropHeldImage drops a refused image, while later images of its study wait behind two other studies.
func (h *forwardHistory) dropHeldImage(m *member) {
	study := studyOf(h.receive(m, "good")[0])
	h.receiveImages(m, []string{study + ".first.refused"})
	h.wait(dueTime)
	release := h.hang("")
	defer release()
	h.receive(m, "good")
	h.receive(m, "good")
	h.wait(2 * time.Second)
	h.receiveImages(m, numbered(study+".later%d", 3))
	h.wait(dueTime)
	selected, _ := m.engine.Drop(h.Context(), Selection{Study: study, State: StateHeld})
	h.furtherDropped[study] += selected.Instances
}
