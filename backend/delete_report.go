package backend

import (
	"cmp"
	"context"
	"slices"
	"sync"
)

// Unconfirmed is a part of the fleet that has not confirmed a delete, and may therefore still use
// the deleted entry.
type Unconfirmed struct {
	// Name is the name of a gossip member, an entry of its peer list, or "Redis".
	Name string
	// LacksKey means that the member does not share the key, so the delete does not apply to it. It
	// may have another client secret, other settings, or no such server. If LacksKey is false, no
	// response arrived, and the delete is completed once the connection works.
	LacksKey bool
}

// DeleteReport collects the parts of the fleet that deletes have not reached. Such a delete is not
// an error, because it has succeeded on this node, so the report travels in the context. A
// DeleteReport is safe for concurrent use.
type DeleteReport struct {
	mu          sync.Mutex
	unconfirmed []Unconfirmed
}

type deleteReportKey struct{}

// WithDeleteReport returns a copy of ctx and an empty report. Pass the context to [Backend.Delete]
// or [Backend.Clear], or to Invalidate or Clear of package tokens, and then read the report.
//
// With a report, a gossip member also tries the addresses of its peer list at which it knows no
// member. That can take a second. With Redis, the report does not cover the other nodes, which use
// the token until the delete reaches them, normally a moment later.
func WithDeleteReport(ctx context.Context) (context.Context, *DeleteReport) {
	report := new(DeleteReport)
	return context.WithValue(ctx, deleteReportKey{}, report), report
}

// DeleteReportFrom returns the report of ctx, or nil if there is none. It exists for backend
// implementations.
func DeleteReportFrom(ctx context.Context) *DeleteReport {
	report, _ := ctx.Value(deleteReportKey{}).(*DeleteReport)
	return report
}

// Add records parts of the fleet that have not confirmed a delete. It does nothing if r is nil. It
// exists for backend implementations.
func (r *DeleteReport) Add(unconfirmed ...Unconfirmed) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, u := range unconfirmed {
		if !slices.Contains(r.unconfirmed, u) {
			r.unconfirmed = append(r.unconfirmed, u)
		}
	}
}

// Unconfirmed returns the parts of the fleet that have not confirmed a delete, sorted by name. An
// empty result says nothing about an instance that is neither a member nor in the peer list.
func (r *DeleteReport) Unconfirmed() []Unconfirmed {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedStableFunc(slices.Values(r.unconfirmed), func(a, b Unconfirmed) int { return cmp.Compare(a.Name, b.Name) })
}
