package resend

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file has the crashes of the random test of forwarding that come from a lack of memory.

// receiveLargeFiles stores a study with a file that kills Orthanc, and a normal one, sometimes during an outage. It
// restarts the Orthancs until that file is held. They have enough memory for any number of videos.
func (h *forwardHistory) receiveLargeFiles(m *member) {
	h.checkNothingIsMissing()
	h.studies++
	study := fmt.Sprint("good-", h.studies)
	huge := study + ".huge"
	h.setDown(h.random.IntN(3) == 0)
	h.receiveImages(m, append(numbered(study+".%d", h.random.IntN(4)), huge))
	h.receiveImages(m, numbered(study+".video%d", h.random.IntN(2)))
	h.receive(m, "good")
	h.limitMemory(sizeOf(huge) - 1)
	defer h.limitMemory(0)

	kills := 0
	isHeld := func(e Entry) bool { return e.Hold == HoldPaused && slices.Contains(e.Instances, huge) }
	// The study needs a turn for each crash, and one for the hold.
	deadline := time.Now().Add(time.Hour + (crashesUntilHold+1)*h.timeToCatchUp())
	for outageEnd := time.Now().Add(time.Minute); !slices.ContainsFunc(h.fleet[0].listed(Selection{Study: study}), isHeld); h.wait(5 * time.Second) {
		if time.Now().After(outageEnd) {
			h.setDown(false)
		}
		for i, running := range h.fleet {
			if running.isKilled() {
				kills++
				h.restart(i, (*member).kill)
			}
		}
		if kills > crashesUntilHold || time.Now().After(deadline) {
			h.Fatalf("after %d kills, %s is not held: %+v", kills, huge, h.fleet[0].listed(Selection{Study: study}))
		}
	}
	h.setDown(false)
	h.crashes += kills
}

func (h *forwardHistory) limitMemory(bytes int64) {
	for _, m := range h.fleet {
		h.locked(func() { m.orthanc.memory = bytes })
	}
}

// isWronglyPaused reports whether an image is held as a large file, although it is small or there were too few crashes.
func (h *forwardHistory) isWronglyPaused(image string, entry Entry) bool {
	isLarge := strings.Contains(image, ".video") || strings.Contains(image, ".huge")
	return entry.Hold == HoldPaused && (!isLarge || h.crashes < crashesUntilHold)
}
