package forward

import (
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend"
)

// The fake engine sends two orders at a time, the oldest first, and never lists one because of an outage.
// The tests of package resend run the forwarder with the real engine.

// uploadTime is how long the fake engine takes for an order.
const uploadTime = 500 * time.Millisecond

type fakeOrder struct {
	resend.Order
	blockedUntil time.Time
	isTaken      bool
}

func (o *fakeOrthanc) Capabilities() resend.Capabilities { return o.caps }

func (o *fakeOrthanc) SetQueue(resend.Queue) {}

func (o *fakeOrthanc) NoteCrash() {}

func (o *fakeOrthanc) ReportGap(server resend.Server, _ string) {
	o.locked(func() { o.events = append(o.events, "gap "+server.URL) })
}

func (o *fakeOrthanc) LabelsInUse() (labels []string) {
	o.locked(func() {
		for label := range o.db.labels {
			labels = append(labels, label)
		}
	})
	slices.Sort(labels)
	return labels
}

func (o *fakeOrthanc) QueueOf(server resend.Server) (queue resend.QueueSummary) {
	o.locked(func() {
		for _, order := range o.orders {
			if order.To.URL == server.URL && !order.ListOnly {
				queue.Images += len(order.Images)
				queue.OldestAt = earlier(queue.OldestAt, order.ArrivedAt)
				queue.DueAt = earlier(queue.DueAt, order.DueAt)
			}
		}
	})
	return queue
}

func (o *fakeOrthanc) Deliver(order resend.Order) (withdraw func([]string) bool) {
	added := &fakeOrder{Order: order}
	o.locked(func() { o.orders = append(o.orders, added) })
	return func([]string) (isWithdrawn bool) {
		o.locked(func() {
			if isWithdrawn = !added.isTaken && !added.ListOnly; isWithdrawn {
				o.removeLocked(added)
			}
		})
		return isWithdrawn
	}
}

func (o *fakeOrthanc) removeLocked(order *fakeOrder) {
	o.orders = slices.DeleteFunc(o.orders, func(other *fakeOrder) bool { return other == order })
}

// runEngine ends when Orthanc is killed.
func (o *fakeOrthanc) runEngine() {
	for isKilled := false; !isKilled; o.locked(func() { isKilled = o.isKilled }) {
		order := o.takeNext()
		if order == nil {
			time.Sleep(uploadTime / 2)
			continue
		}
		claimed := true
		if order.Claim != nil {
			claimed, _ = order.Claim()
		}
		o.locked(func() {
			if claimed {
				o.startLocked(order)
			} else {
				order.isTaken = false
				order.blockedUntil = time.Now().Add(time.Second)
			}
		})
	}
}

func (o *fakeOrthanc) isListedLocked(order *fakeOrder) bool {
	return order.ListOnly || !slices.ContainsFunc(o.servers, func(s resend.Server) bool { return s.Forward && s.URL == order.To.URL })
}

func (o *fakeOrthanc) takeNext() *fakeOrder {
	o.db.mu.Lock()
	defer o.db.mu.Unlock()
	for _, order := range o.orders {
		canSend := !o.downURLs[order.To.URL] && !o.failingStudies[order.Study] && o.open[order.To.URL] < 2
		if !order.isTaken && !time.Now().Before(order.blockedUntil) && (canSend || o.isListedLocked(order)) {
			order.isTaken = true
			return order
		}
	}
	return nil
}

// startLocked records what becomes of each image, in the form "OUTCOME URL IMAGE".
func (o *fakeOrthanc) startLocked(order *fakeOrder) {
	o.open[order.To.URL]++
	var events []string
	for _, image := range order.Images {
		outcome := "sent"
		switch {
		case !o.db.has(image):
			outcome = "lost"
		case order.RolledBack:
			continue
		case o.isListedLocked(order):
			outcome = "listed"
		}
		events = append(events, outcome+" "+order.To.URL+" "+image)
	}
	time.AfterFunc(uploadTime, func() {
		o.db.mu.Lock()
		defer o.db.mu.Unlock()
		o.open[order.To.URL]--
		if !o.isKilled {
			o.events = append(o.events, events...)
			o.removeLocked(order)
			order.Done()
		}
	})
}
