package resend

import (
	"time"

	"orthanc-oauth/internal/app/resend/orthanc"
	"orthanc-oauth/internal/app/resend/schedule"
)

// orderParts is shared by the orders into which one Order has been divided, because large jobs to its
// archive fail. They need no further claim: the caller keeps the first one until Done.
type orderParts struct {
	instances map[string]*orthanc.Instance
	open      int // This many parts have yet to be reported to the caller.
}

// trim reduces a taken order to the images of one job, and lets the others wait as an order of their own.
// It calls Orthanc only if the archive has a limit.
func (r *orderRunner) trim(o *order) (err error) {
	var limit schedule.Size
	r.withLock(func() { limit = r.archiveLocked(o.to.Hash).schedule.FirstLimit(time.Now()) })
	if limit == (schedule.Size{}) || len(o.Images) == 1 {
		return nil
	}
	parts := o.parts
	if parts == nil {
		parts = &orderParts{open: 1}
		if parts.instances, err = r.client.LocateInstances(o.Images); err != nil {
			return err
		}
	}
	chosen, others := fillJob(limit, o.Images, func(id string) schedule.File { return contentOf(parts.instances[id]) })
	if len(others) == 0 {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	parts.open++
	o.parts = parts
	o.Claim = nil
	o.Images = chosen
	rest := &order{Order: o.Order, to: o.to, parts: parts, isDropped: o.isDropped}
	rest.Images = others
	r.orders.add(rest)
	return nil
}

// reportDone tells the caller that an order or a part of it is settled. Only the worker calls it.
func (o *order) reportDone() {
	if o.parts != nil {
		o.parts.open--
	}
	switch {
	case o.parts == nil || o.parts.open == 0:
		o.Done()
	case o.PartDone != nil:
		o.PartDone(o.Images)
	}
}
