package orthanc

import (
	"errors"
	"time"
)

const (
	// LeaseDuration is how long a lease lasts.
	LeaseDuration = 45 * time.Second
	// LeaseRenewal is how often its holder writes it again.
	LeaseRenewal = LeaseDuration / 3
	// LeasePollInterval is how often a study is tried while another Orthanc has its lease.
	LeasePollInterval = 3 * time.Second

	// These bound the wait before a new lease is read back; see AcquireLease.
	minLeaseWait = 50 * time.Millisecond
	maxLeaseWait = time.Second
)

// Lease is the part of a study's metadata that says which Orthanc is sending it. It is only advice: if it
// is lost or two Orthancs win it, the archive receives images twice. The zero value is a free lease.
type Lease struct {
	LeaseHolder string    `json:"lease_holder,omitempty"` // It identifies one run of the plugin.
	LeaseUntil  time.Time `json:"lease_until,omitzero"`
}

// NewLease returns a lease that begins now.
func NewLease(holder string) Lease { return Lease{holder, time.Now().Add(LeaseDuration)} }

// IsHeldByOther reports whether another Orthanc is sending the study. A lease that ends far in the future
// is ignored, because it must have been written with a wrong clock.
func (l Lease) IsHeldByOther(self string) bool {
	left := time.Until(l.LeaseUntil)
	return l.LeaseHolder != self && left > 0 && left < 4*LeaseDuration
}

func (l Lease) lease() Lease { return l }

// AcquireLease reports whether holder may send a study. Take sets holder's lease in the value under a key, or
// returns false to leave the study alone. The lease of a deleted study is granted, so that the caller
// comes to notice the deletion.
//
// Several Orthancs often want the same study together. If-Match lets only one write its lease, unless the
// transactions overlap, which PostgreSQL's ReadCommitted allows. So each waits for about as long as a
// concurrent write can take, and reads a new lease back.
func AcquireLease[T interface{ lease() Lease }](m StudyMetadata[T], study, key, holder string, take func(*T) bool) (bool, error) {
	startedAt := time.Now()
	var isTaken, isRenewal bool
	err := m.Update(study, func(values map[string]T) bool {
		value := values[key]
		old := value.lease()
		isRenewal = old.LeaseHolder == holder && time.Until(old.LeaseUntil) > LeaseRenewal
		isTaken = take(&value)
		values[key] = value
		return isTaken
	})
	if errors.Is(err, ErrConflict) {
		return false, nil
	}
	if err != nil || !isTaken || isRenewal {
		return isTaken && err == nil, err
	}
	time.Sleep(min(max(2*time.Since(startedAt), minLeaseWait), maxLeaseWait))
	values, err := m.Read(study)
	return err == nil && !values[key].lease().IsHeldByOther(holder), err
}
