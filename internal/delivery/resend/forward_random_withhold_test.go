package resend

import (
	"fmt"
	"slices"
	"time"

	"orthanc-oauth/internal/domain/upload"
)

// This file has the drops and cancels of the random test of forwarding.

// decisionDelay is how long a drop or a cancel may take to reach the other Orthancs on a database.
const decisionDelay = 5 * time.Second

// decision is a drop or a cancel that an Orthanc has confirmed.
type decision struct {
	kind       string
	identifier string // of that Orthanc
	at         time.Time
}

func (h *forwardHistory) noteDecision(kind string, m *member, images []string) {
	h.Logf("%s: %s of %s on %s", time.Now().Format(time.TimeOnly), kind, studyOf(images[0]), m.orthanc.identifier)
	h.changeArchive(func(*fakeArchive) {
		for _, image := range images {
			h.withheld[image] = decision{kind, m.orthanc.identifier, time.Now()}
		}
	})
}

// forbidWithheld fails the test if an upload begins with an image that was dropped or cancelled.
func (h *forwardHistory) forbidWithheld(from *fakeOrthanc, images []string) {
	for _, image := range images {
		d, isWithheld := h.withheld[image]
		mayNotKnow := d.identifier != from.identifier && time.Since(d.at) < decisionDelay
		if isWithheld && !mayNotKnow {
			h.Errorf("%s began to upload %s, %v after the %s on %s", from.identifier, image, time.Since(d.at), d.kind, d.identifier)
			return
		}
	}
}

// withholdStudy drops a study that has several jobs, or cancels one of them. They hang, or wait for a worker.
func (h *forwardHistory) withholdStudy(m *member) {
	h.repair()
	h.studies++
	study := fmt.Sprint("good-", h.studies)
	isCancel := h.random.IntN(2) == 0
	var images []string
	receive := func(series string, count int) {
		added := numbered(study+"."+series+"%d", count)
		images = append(images, added...)
		h.receiveImages(m, added)
		h.wait(dueTime)
	}
	if !isCancel || h.random.IntN(2) == 0 { // Only a listed study can be dropped.
		h.setDown(true)
		receive("first", 2)
		h.setDown(false)
	}
	endUploads := h.hang(study)
	freeWorkers := m.occupyWorkers(h.random.IntN(m.orthanc.workers + 1))
	for series := range 1 + h.random.IntN(3) {
		receive(fmt.Sprintf("mr%d-", series), 1+h.random.IntN(16))
	}
	h.wait(time.Duration(h.random.IntN(90)) * time.Second)

	index := h.random.IntN(len(h.fleet))
	if isCancel {
		h.cancelStudy(h.fleet[index], images)
	} else {
		h.dropStudy(h.fleet[index], images)
	}
	steps := []func(){freeWorkers, endUploads}
	if h.random.IntN(3) == 0 {
		steps[1] = func() { h.failUploads(endUploads) }
	}
	if h.random.IntN(3) == 0 {
		steps = append(steps, func() { h.restart(index, (*member).stop) })
	}
	for _, i := range h.random.Perm(len(steps)) {
		h.wait([]time.Duration{0, time.Second, 20 * time.Second}[h.random.IntN(3)])
		steps[i]()
	}
	h.wait(time.Minute) // A kill before the study's jobs have ended can undo the decision.
}

// failUploads makes the uploads that hang end with a failure.
func (h *forwardHistory) failUploads(endUploads func()) {
	h.respond(func([]string) *upload.Result { return new(resultOfStatus(503)) })
	endUploads()
	h.wait(time.Millisecond)
	h.failImagesByName()
}

// dropStudy drops all images of a study, if it is waiting.
func (h *forwardHistory) dropStudy(m *member, images []string) {
	study := studyOf(images[0])
	if len(m.listed(Selection{Study: study, State: StateWaiting})) == 0 {
		return
	}
	selected, err := m.engine.Drop(h.Context(), Selection{Study: study})
	h.furtherDropped[study] += selected.Instances
	if err == nil {
		h.noteDecision("drop", m, images)
	}
}

// cancelStudy cancels a running or a queued job of a study, if there is one.
func (h *forwardHistory) cancelStudy(m *member, images []string) {
	study := studyOf(images[0])
	open := m.openJobsOf(study)
	if len(open) == 0 {
		return
	}
	m.cancelOverHTTP(open[h.random.IntN(len(open))])
	for _, entry := range m.listed(Selection{Study: study, State: StateHeld}) { // A resend includes refused images.
		images = slices.DeleteFunc(images, func(image string) bool { return entry.Hold == HoldRefused && slices.Contains(entry.Instances, image) })
	}
	h.noteDecision("cancel", m, images)
}

// dropByServerAfterOutage checks that a drop by server leaves the studies that have failed only during an outage.
func (h *forwardHistory) dropByServerAfterOutage(m *member) {
	h.repair()
	h.respond(func([]string) *upload.Result { return new(resultOfStatus(500)) })
	h.studies++
	study := fmt.Sprint("good-", h.studies)
	h.receiveImages(m, []string{study + ".1"})
	h.wait(time.Duration(1+h.random.IntN(3)) * time.Minute)
	h.failImagesByName()
	h.receive(m, "good")
	h.wait(dueTime)
	selected, _ := m.engine.Drop(h.Context(), Selection{Server: "pacs", State: StateWaiting})
	for _, name := range selected.Names {
		h.furtherDropped[name.Study] += selected.Instances
		if name.Study == study {
			h.Errorf("a drop by server has taken %s, which has failed only during an outage", study)
		}
	}
}
