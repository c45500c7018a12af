package resend

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/upload"
)

// This file has what the random test of forwarding requires.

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
		h.arrivalCount++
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

// repair ends an outage, and turns Forward on.
func (h *forwardHistory) repair() {
	if !h.server.Forward {
		h.reload(Server{Name: "pacs", URL: h.server.URL, Forward: true})
	}
	h.setDown(false)
}

func (h *forwardHistory) checkGoodStudyArrives() {
	h.repair()
	images := h.receive(h.fleet[0], "good")
	isMissing := func(image string) bool { return !h.arrived[h.server.URL+" "+image] }
	limit := stableAge + 5*time.Minute + h.slowJobs
	if !h.await(limit, func() bool { return !slices.ContainsFunc(images, isMissing) }) {
		m := h.fleet[0]
		h.Fatalf("%v has not reached a working archive within %v; its entries are %+v, and the summary is %+v",
			images, limit, m.listed(Selection{Study: studyOf(images[0])}), m.engine.Summary().Servers["pacs"])
	}
}

// checkNothingIsMissing adds no study. It wants the good images for the present Url in the archive, and all
// others listed or counted by a drop.
func (h *forwardHistory) checkNothingIsMissing() {
	h.finishUserJob()
	h.repair()
	h.wait(dueTime)
	limit := h.timeToCatchUp()
	if !h.await(limit, func() bool { return len(h.missingImages()) == 0 }) {
		missing := h.missingImages()
		h.Fatalf("after %v, these images have neither arrived nor need a decision: %.500s; the first one's entries are %+v",
			limit, fmt.Sprint(missing), h.fleet[0].listed(Selection{Study: studyOf(missing[0])}))
	}
}

// timeToCatchUp bounds the time that a working archive needs for the waiting studies.
func (h *forwardHistory) timeToCatchUp() time.Duration {
	if h.hasBadStudies || h.hasLimits {
		return 2*schedule.MaxRetryDelay + 4*h.slowJobs
	}
	var longestDelay time.Duration
	limit := 2*schedule.MaxPause + takeoverDelay
	for _, entry := range h.fleet[0].listed(Selection{State: StateWaiting}) {
		if slices.ContainsFunc(entry.Instances, isGood) {
			longestDelay = max(longestDelay, time.Until(entry.NextAttemptAt))
			limit += 5 * time.Second
		} else {
			limit += schedule.MaxPause // It may take one probe.
		}
	}
	return longestDelay + limit
}

// isRecordedAsDropped is true for the queued images of a withheld study, which its drop does not count.
func (h *forwardHistory) isRecordedAsDropped(image string) (isRecorded bool) {
	h.locked(func() {
		record, _ := droprecord.Parse(h.db.metadata[recordURI(studyOf(image))])
		isRecorded = record.Withholds("pacs") && record.Has("pacs", image)
	})
	return isRecorded
}

func (h *forwardHistory) missingImages() (missing []string) {
	entries := map[string]Entry{}
	for _, m := range h.fleet {
		for _, entry := range m.listed(Selection{}) {
			for _, image := range entry.Instances {
				if entries[image].Hold != HoldCancelled { // See Backlog.IsAlsoCancelled.
					entries[image] = entry
				}
			}
		}
	}
	unlisted := map[string]int{}
	for image, url := range h.meantFor {
		entry, isListed := entries[image]
		// Halving finds one rejected image, but holds good ones too if an outage fails the other half.
		isWronglyRefused := entry.Hold == HoldRefused && h.badImage != "rejected"
		switch {
		case h.arrived[url+" "+image], h.dropped[image], h.excused[image], !isListed && h.isRecordedAsDropped(image):
		case !isListed:
			if unlisted[studyOf(image)]++; unlisted[studyOf(image)] > h.furtherDropped[studyOf(image)] {
				missing = append(missing, image)
			}
		case isGood(image) && (entry.State == StateWaiting || isWronglyRefused || h.isWronglyPaused(image, entry)):
			missing = append(missing, image)
		}
	}
	slices.Sort(missing)
	return missing
}

// checkEndOfLongOutage lets a good study collect attempts, before a bad one joins it.
func (h *forwardHistory) checkEndOfLongOutage(m *member) {
	h.checkNothingIsMissing()
	h.setDown(true)
	h.receive(m, "good")
	h.wait(30 * time.Minute)
	h.receive(m, "500")
	h.wait(time.Minute)
	h.checkNothingIsMissing()
}

// checkResendAndWait checks the result of resend --wait after an outage. The archive may hang instead of
// returning, or another Orthanc may delete a study meanwhile.
func (h *forwardHistory) checkResendAndWait(index int) {
	m := h.fleet[index]
	h.finishUserJob()
	h.repair()
	limit := time.Hour + 8*h.slowJobs
	h.awaitEndOfResend(m, limit)
	h.setDown(true)
	h.noteArrivals()
	countBefore := h.arrivalCount
	var images []string
	for range 12 {
		images = append(images, h.receive(m, "good")...)
	}
	h.wait(time.Minute)
	h.setDown(false)
	fault := h.random.IntN(4)
	if fault == 0 {
		limit = 6 * uploadTimeout
		h.changeArchive(func(a *fakeArchive) {
			a.delayedFailure = func(string) (*upload.Result, time.Duration) { return new(resultOfStatus(504)), uploadTimeout }
		})
		defer h.endHang()
	}
	_, _ = m.engine.Resend(h.Context(), Selection{})
	if fault == 1 {
		h.fleet[(index+1)%len(h.fleet)].delete(studyOf(images[len(images)/2]))
	}
	p := h.awaitEndOfResend(m, limit)
	missing := slices.DeleteFunc(images, func(image string) bool { return h.arrived[h.server.URL+" "+image] })
	if p.Confirmed > h.arrivalCount-countBefore || p.Failed < len(missing) || p.Confirmed+p.Failed != p.Requested {
		h.Errorf("the result is %+v, but %d images have arrived, and these have not: %v", p, h.arrivalCount-countBefore, missing)
	}
}

// endHang waits until the uploads that hang have timed out, and lets the others fail quickly meanwhile.
func (h *forwardHistory) endHang() {
	h.setDown(true)
	h.failByName()
	h.wait(uploadTimeout)
}

func (h *forwardHistory) awaitEndOfResend(m *member, limit time.Duration) Progress {
	if !h.await(limit, func() bool { return m.engine.Progress().hasEnded() }) {
		h.Fatalf("after %v, the resend still waits: %+v", limit, m.engine.Progress())
	}
	return m.engine.Progress()
}
