package forward

import (
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend"
)

// openOrder is an order that the engine has yet to finish, or whose result is not yet in the mark.
type openOrder struct {
	study    *study
	changes  []*change // The engine reads their seq, image and arrivedAt, which never change.
	withdraw func(settled []string) bool

	// These are set in a value that stands only for the settled part of another order.
	whole  *openOrder
	images []string
}

func (o *openOrder) has(c *change) bool {
	if o.whole != nil {
		return c.order == o.whole && slices.Contains(o.images, c.image)
	}
	return c.order == o
}

// imagesIn returns the images whose changes are all in a mark.
func (o *openOrder) imagesIn(m mark) (images []string) {
	isUnmarked := map[string]bool{}
	for _, c := range o.changes {
		isUnmarked[c.image] = isUnmarked[c.image] || !m.isSettled(c)
	}
	for image, unmarked := range isUnmarked {
		if !unmarked {
			images = append(images, image)
		}
	}
	return images
}

// arrivalOf implements resend.Order.ArrivalOf.
func (o *openOrder) arrivalOf(image string) (last time.Time) {
	for _, c := range o.changes {
		if c.image == image {
			last = c.arrivedAt
		}
	}
	return last
}

// dispatcher hands the due changes of one destination to the engine, and marks them when they are settled.
// The engine decides when they are sent.
type dispatcher struct {
	engine Engine
	server resend.Server

	log    *changeLog
	queue  *queue
	marks  markStore
	claims *claims
}

// orderReady orders the due changes of a study that have no order yet.
func (d *dispatcher) orderReady(s *study) { d.order(s, s.filter((*change).isReady), false) }

// reportLosses enters changes whose images have been deleted into the list of unsent studies.
func (d *dispatcher) reportLosses(s *study, changes []*change) { d.order(s, changes, true) }

func (d *dispatcher) order(s *study, changes []*change, listOnly bool) {
	for part := range slices.Chunk(changes, resend.MaxOrderSize) {
		open := &openOrder{study: s, changes: part}
		for _, c := range part {
			c.order = open
		}
		order := d.newOrder(s.id, part)
		order.ListOnly = listOnly
		order.Done = func() { d.claims.settle(open) }
		// A part is marked at once. If a script deleted its images first, other Orthancs would report them as lost.
		order.PartDone = func(images []string) { d.claims.settle(&openOrder{study: s, whole: open, images: images}) }
		if !listOnly {
			order.ArrivalOf = open.arrivalOf
			order.Claim = func() (bool, error) { return d.claims.claim(open) }
		}
		if !listOnly && d.claims.usesLeases {
			order.ReadMark = func() resend.Mark { return d.claims.readMark(open) }
		}
		open.withdraw = d.engine.Deliver(order)
	}
}

func (d *dispatcher) newOrder(study string, changes []*change) resend.Order {
	first := changes[0]
	order := resend.Order{To: d.server, Study: study, ArrivedAt: first.arrivedAt, DueAt: first.dueAt, Seq: first.seq, Done: func() {}}
	for _, c := range changes {
		if !slices.Contains(order.Images, c.image) { // An image that was overwritten has several changes.
			order.Images = append(order.Images, c.image)
		}
	}
	return order
}

// listUnmarked has the engine list the images of changes that leave the queue without a mark, because
// their Seqs are used again or are unknown. With onlyLost, images that Orthanc still has are left out.
func (d *dispatcher) listUnmarked(study string, changes []*change, onlyLost bool) {
	for part := range slices.Chunk(changes, resend.MaxOrderSize) {
		order := d.newOrder(study, part)
		order.ListOnly = true
		order.RolledBack = onlyLost
		d.engine.Deliver(order)
	}
}

// withdraw takes back the orders that have a change which passes a test, unless the engine has begun them.
// The mark tells the engine which of their images another Orthanc has settled.
func (d *dispatcher) withdraw(s *study, m mark, test func(*change) bool) {
	isWithdrawn := map[*openOrder]bool{}
	for _, c := range s.changes {
		if _, wasAsked := isWithdrawn[c.order]; c.order != nil && !wasAsked && test(c) {
			isWithdrawn[c.order] = c.order.withdraw(c.order.imagesIn(m))
		}
	}
	for _, c := range s.changes {
		if isWithdrawn[c.order] {
			d.claims.forget(c.order) // If it had a lease, the next order renews it, or it expires.
			c.order = nil
		}
	}
}

// finishOrders marks the changes that the engine has settled, and renews the leases of the orders that it
// is working on.
func (d *dispatcher) finishOrders() (err error) {
	for _, s := range d.claims.takeOutdated() {
		s.inspectAt = time.Now()
	}
	update := func(orders []*openOrder, write func(*openOrder) error) {
		for _, open := range orders {
			if time.Now().Before(open.study.blockedUntil) {
				continue
			}
			if writeErr := write(open); writeErr != nil {
				open.study.blockedUntil = time.Now().Add(errorPause)
				err = writeErr
			}
		}
	}
	update(d.claims.settledOrders(), d.finish)
	update(d.claims.expiringOrders(), d.claims.renew)
	return err
}

func (d *dispatcher) finish(open *openOrder) error {
	s := open.study
	done := d.rangesOf(s, open.has)
	err := d.marks.update(s.id, func(m *mark) {
		m.Changes = m.Changes.union(done)
		m.LeftOut.remove(s.filter(open.has))
		d.marks.setLease(m, d.claims.hasLease(s))
	})
	if err != nil {
		return err
	}
	d.claims.forget(open)
	d.queue.remove(s, open.has)
	return nil
}

// rangesOf returns ranges that cover the selected changes of a study, and no other change of that study.
// A range may span the changes of other studies, but no gap, in which one of this study may still appear.
func (d *dispatcher) rangesOf(s *study, isSelected func(*change) bool) (ranges []seqRange) {
	logged := s.filter(func(c *change) bool { return !c.isRecalled })
	for i, c := range logged {
		if !isSelected(c) {
			continue
		}
		continuesRange := i > 0 && isSelected(logged[i-1]) && !d.log.hasGapIn(seqRange{logged[i-1].seq, c.seq})
		if continuesRange {
			ranges[len(ranges)-1] = seqRange{ranges[len(ranges)-1].first(), c.seq}
		} else {
			ranges = append(ranges, seqRange{c.seq, c.seq})
		}
	}
	return ranges
}
