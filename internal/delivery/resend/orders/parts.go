package orders

import "orthanc-oauth/internal/domain/orthanc"

// orderParts is shared by the orders into which one Request has been divided, because large jobs to its
// archive fail. They need no further claim: the caller keeps the first one until Done.
type orderParts struct {
	instances map[string]*orthanc.Instance
	open      int // This many parts have yet to be reported to the caller.
}

// ReportDone tells the caller that an order or a part of it is settled. Only the worker calls it.
func (o *Order) ReportDone() {
	if o.parts != nil {
		o.parts.open--
	}
	switch {
	case o.parts == nil || o.parts.open == 0:
		o.request.Done()
	case o.request.PartDone != nil:
		o.request.PartDone(o.request.Images)
	}
}

// Divide reduces a taken order to the chosen images, and lets the others wait as an order of their own.
func (q *Queue) Divide(o *Order, chosen, others []string, instances map[string]*orthanc.Instance) {
	parts := o.parts
	if parts == nil {
		parts = &orderParts{open: 1, instances: instances}
	}
	parts.open++
	o.parts = parts
	o.request.Claim = nil
	o.request.Images = chosen
	rest := &Order{request: o.request, to: o.to, parts: parts, isDropped: o.isDropped}
	rest.request.Images = others
	q.Add(rest)
}

// KnownInstances returns what was looked up when the order was divided, or nil. The caller must not change it.
func (o *Order) KnownInstances() map[string]*orthanc.Instance {
	if o.parts == nil {
		return nil
	}
	return o.parts.instances
}
