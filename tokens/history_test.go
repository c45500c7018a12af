package tokens

import (
	"testing"
	"time"

	"orthanc-oauth/backend"
)

func TestHistory_IsBoundedAndEvictsTheEarliestExpiry(t *testing.T) {
	p := newTokenHistory()
	first, last := backend.NewID(), backend.NewID()
	p.recordExpiry(first, time.Minute)
	p.recordExpiry(last, time.Hour)
	for range 10 * maxHistorySize {
		p.recordExpiry(backend.NewID(), 30*time.Minute)
	}
	_, early := p.expiryOf(first)
	_, late := p.expiryOf(last)
	if len(p.expiries) != maxHistorySize || early || !late {
		t.Errorf("%d entries, has the earliest expiry: %v, has the latest: %v", len(p.expiries), early, late)
	}
}

func TestHistory_KeepsTheLaterExpiry(t *testing.T) {
	p := newTokenHistory()
	id := backend.NewID()
	p.recordExpiry(id, time.Hour)
	p.recordExpiry(id, time.Minute)
	if end, ok := p.expiryOf(id); !ok || end != time.Hour {
		t.Errorf("ends at %v, %v", end, ok)
	}
}
