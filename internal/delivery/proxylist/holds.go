package proxylist

import (
	"context"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/upload"
)

// Holds returns what send must know about a server. It leaves out the holds that another upload of the caller would cause
// itself: a rejection by the archive, and the very headers that the caller sends.
func (l *List) Holds(ctx context.Context, server, headers string) (holds upload.Holds) {
	l.awaitLoading(ctx)
	configured := l.destinations()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.entries {
		if e.To.Server != server || e.Study == "" {
			continue
		}
		if e.FailedAt.After(holds.FailedAt) {
			holds.FailedAt = e.FailedAt
			holds.Cause = e.Cause.Text
		}
		described := configured.describe(e)
		hold := described.Hold
		hasSameHeaders := hold == resend.HoldOwnHeaders && e.isFor(headers)
		if hold.NeedsDecision() && !hasSameHeaders {
			holds.Studies = append(holds.Studies, described.Study)
			if described.StudyUID != 0 {
				holds.StudyUIDs = append(holds.StudyUIDs, described.StudyUID)
			}
		}
	}
	return holds
}
