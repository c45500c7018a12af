package forward

import (
	"slices"
	"sync"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/orthanc"
)

// maxUnmarkedOrders bounds the orders that are settled but not yet marked, and so the duplicates after a
// crash while marks cannot be written.
const maxUnmarkedOrders = 128

// claims holds the orders of one destination that the engine has begun. The engine calls claim, readMark
// and settle, so this is the only part of a follower that is safe for concurrent use.
type claims struct {
	marks      markStore
	usesLeases bool
	wake       func()
	noteCrash  func()

	mu       sync.Mutex
	leasedAt map[*openOrder]time.Time // The lease for an unsettled order was last written then.
	settled  []*openOrder
	outdated []*study // Another Orthanc has marked changes of these studies.
	// hasClaimed is true once the engine has begun any order.
	hasClaimed bool
}

// claim implements resend.Order.Claim.
func (c *claims) claim(open *openOrder) (bool, error) {
	c.mu.Lock()
	isBusy := len(c.settled) >= maxUnmarkedOrders
	c.hasClaimed = true
	if c.usesLeases && !isBusy {
		c.leasedAt[open] = time.Now() // From now on, the end of another order of the study keeps the lease.
	}
	c.mu.Unlock()
	if isBusy {
		return false, resend.ErrBusy
	}
	if !c.usesLeases {
		return true, nil
	}
	var isMarked, wasAbandoned bool
	acquired, err := c.marks.acquireLease(open.study.id, func(m mark) bool {
		isMarked = slices.ContainsFunc(open.changes, m.isSettled)
		wasAbandoned = m.LeaseHolder != "" && m.LeaseHolder != c.marks.process // A stop releases its leases.
		return !isMarked
	})
	if acquired && wasAbandoned {
		c.noteCrash()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !acquired {
		delete(c.leasedAt, open)
	}
	if isMarked {
		c.outdated = append(c.outdated, open.study)
		c.wake()
	}
	return acquired, err
}

// readMark implements resend.Order.ReadMark.
func (c *claims) readMark(open *openOrder) resend.Mark {
	m, err := c.marks.read(open.study.id)
	if err != nil {
		return resend.Mark{}
	}
	return resend.Mark{Settled: open.imagesIn(m), IsSending: m.IsHeldByOther(c.marks.process)}
}

// settle implements resend.Order.Done.
func (c *claims) settle(open *openOrder) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.leasedAt, open)
	c.settled = append(c.settled, open)
	c.wake()
}

// forget removes an order that has been marked or withdrawn.
func (c *claims) forget(open *openOrder) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.leasedAt, open)
	c.settled = slices.DeleteFunc(c.settled, func(other *openOrder) bool { return other == open })
}

func (c *claims) settledOrders() []*openOrder {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.settled)
}

func (c *claims) takeOutdated() []*study {
	c.mu.Lock()
	defer c.mu.Unlock()
	outdated := c.outdated
	c.outdated = nil
	return outdated
}

func (c *claims) hasClaimedAny() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.hasClaimed
}

// hasLease reports whether an unsettled order needs the lease of a study.
func (c *claims) hasLease(s *study) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for open := range c.leasedAt {
		if open.study.id == s.id {
			return true
		}
	}
	return false
}

// expiringOrders returns the orders whose leases are to be renewed.
func (c *claims) expiringOrders() (orders []*openOrder) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for open, at := range c.leasedAt {
		if time.Since(at) > orthanc.LeaseRenewal {
			orders = append(orders, open)
		}
	}
	return orders
}

func (c *claims) renew(open *openOrder) error {
	if err := c.marks.update(open.study.id, func(m *mark) { c.marks.setLease(m, true) }); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, isOpen := c.leasedAt[open]; isOpen {
		c.leasedAt[open] = time.Now()
	}
	return nil
}

// releaseLeases lets other Orthancs take over the unsettled orders at once.
func (c *claims) releaseLeases() {
	c.mu.Lock()
	leased := c.leasedAt
	c.leasedAt = map[*openOrder]time.Time{}
	c.mu.Unlock()
	for open := range leased {
		_ = c.marks.update(open.study.id, func(m *mark) { c.marks.setLease(m, false) }) // Otherwise the lease expires.
	}
}
