package orders

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
)

// history has one order for the images 1 and 2, and the queue in which it waits.
type history struct {
	*Queue
	order    *Order
	reported []string
}

var events = map[string]func(*history){
	"take":      func(h *history) { h.TakeForJob(h.order, schedule.Newest) },
	"putBack":   func(h *history) { h.PutBack(h.order, 0) },
	"lose1":     func(h *history) { h.PutBackWithout(h.order, []string{"1"}) },
	"end":       func(h *history) { h.End(h.order) },
	"list":      func(h *history) { h.TakeForListing(h.order, cause.Text("an outage"), true) },
	"listNext":  func(h *history) { h.TakeNextToList() },
	"drop":      func(h *history) { h.DropStudy(h.order.StudyKey()) },
	"cancel":    func(h *history) { h.CancelStudy(h.order.StudyKey(), cause.Text("a cancel")) },
	"withdraw":  func(h *history) { h.Withdraw(h.order) },
	"divide":    func(h *history) { h.Divide(h.order, []string{"1"}, []string{"2"}, nil) },
	"rest":      func(h *history) { h.order = h.ByImage(h.order.StudyKey())["2"] },
	"settle1":   func(h *history) { h.order.NoteSettled([]string{"1", "foreign"}); h.order.RemoveSettled() },
	"note1":     func(h *history) { h.order.NoteSettled([]string{"1"}) },
	"endListed": func(h *history) { h.EndListed(h.order) },
	"skip":      func(h *history) { h.order.SkipJob(cause.Text("an outage")) },
	"settle2":   func(h *history) { h.order.NoteSettled([]string{"2"}); h.order.RemoveSettled() },
	"report": func(h *history) {
		for _, o := range h.RemoveEnded(func(*Order) bool { return true }) {
			o.ReportDone()
		}
	},
}

func play(names string) *history {
	h := &history{Queue: NewQueue()}
	h.order = New(Request{
		To: archives.Server{Name: "pacs"}, Study: "a", Images: []string{"1", "2"},
		Done:     func() { h.reported = append(h.reported, "done") },
		PartDone: func(images []string) { h.reported = append(h.reported, fmt.Sprint("part", images)) },
	})
	h.Add(h.order)
	for name := range strings.FieldsSeq(names) {
		events[name](h)
	}
	return h
}

// describe names the place of each order, and what has been reported.
func (h *history) describe() string {
	var places []string
	add := func(place string, o *Order) { places = append(places, fmt.Sprint(place, o.Images())) }
	for o := range h.Waiting(h.order.To().Hash) {
		add("waiting", o)
	}
	for _, o := range h.toList {
		add("toList", o)
	}
	for o := range h.taken {
		add("taken", o)
	}
	if open := len(h.ToSend(h.order.StudyKey())); open != len(places) {
		places = append(places, fmt.Sprint(open, " in the index"))
	}
	for o := range h.Ended() {
		add("ended", o)
	}
	slices.Sort(places)
	return strings.Join(append(places, h.reported...), " ")
}

func TestQueue(t *testing.T) {
	for _, c := range []struct {
		name, events, want string
		isWithheld         bool
	}{
		{"a delivery", "take end report", "done", false},
		{"ending twice", "take end end report", "done", false},
		{"another attempt", "take putBack", "waiting[1 2]", false},
		{"a deleted image", "take lose1", "waiting[2]", false},
		{"a withdrawal", "withdraw list report", "", false},
		{"a late withdrawal", "take withdraw", "taken[1 2]", false},
		{"a drop", "drop list", "ended[1 2]", true},
		{"a drop during the job", "take drop", "taken[1 2]", true},
		{"a dropped order is not put back", "take drop putBack report", "done", false},
		{"a cancel", "cancel", "toList[1 2]", true},
		{"a cancelled order cannot be withdrawn", "cancel listNext putBack withdraw", "waiting[1 2]", true},
		{"an image that another Orthanc has settled", "take settle1 putBack", "waiting[2]", false},
		{"all images settled", "take settle1 settle2 putBack report", "done", false},
		{"a division", "take divide end report", "waiting[2] part[1]", false},
		{"the last part ends the order", "take divide end report rest take end report", "part[1] done", false},
		{"the second part ends first", "take divide rest take end report", "taken[1] part[2]", false},
		{"a drop just before a division covers the rest", "take drop divide end rest take putBack report", "part[1] done", false},
		{"an image that is settled twice leaves the other", "take note1 note1 putBack", "waiting[1 2]", false},
		{"a cancel during the job lists nothing twice", "take cancel", "taken[1 2]", true},
		{"an ended order is not sent again", "take end putBack report", "done", false},
		{"a part cannot be withdrawn", "take divide rest withdraw", "taken[1] waiting[2]", false},
	} {
		h := play(c.events)
		if got := h.describe(); got != c.want || h.IsFinishingWithheld() != c.isWithheld {
			t.Errorf("%s: got %q, withheld %v; want %q", c.name, got, h.IsFinishingWithheld(), c.want)
		}
	}
}

// Package forward forgets the images of an order that is done, so a crash would lose those that are
// listed only in memory.
func TestQueue_AnOrderWithListedImagesWaitsForTheJournal(t *testing.T) {
	for events, want := range map[string]bool{"take end": false, "take endListed": true, "take lose1 take end": true} {
		if got := play(events).order.HasListed(); got != want {
			t.Errorf("after %q, the order waits: %t", events, got)
		}
	}
}

// Images without a place wait for a retry, although the archive is back and they have never failed.
func TestQueue_AnOrderThatIsListedUntriedKeepsItsPlace(t *testing.T) {
	for events, want := range map[string]bool{"list": true, "take skip": true, "take": false, "list putBack take": false} {
		if got := play(events).order.KeepsPlace(); got != want {
			t.Errorf("after %q, the order keeps its place: %t", events, got)
		}
	}
}

func TestQueue_OnlyAnOrderWithAJobHasASubmission(t *testing.T) {
	for events, want := range map[string]int{"": 0, "take": 1, "list": 0, "take putBack list": 0, "take end": 0, "take skip": 0} {
		h := play(events)
		isFound := h.FindSubmitted(h.order.Submission().ID()) != nil
		if got := len(slices.Collect(h.Submissions())); got != want || isFound != (want == 1) {
			t.Errorf("after %q: %d submissions, found %v", events, got, isFound)
		}
	}
}
