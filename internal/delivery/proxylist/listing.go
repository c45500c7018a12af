package proxylist

import (
	"slices"

	"orthanc-oauth/internal/domain/upload"
)

// listing implements upload.Listing. It refers only to the fates of its entries, so that a recent failure does not keep
// the images of a removed entry in memory.
type listing struct {
	list  *List
	study string
	fates []*upload.Fate
}

// Study implements upload.Listing.
func (s *listing) Study() string { return s.study }

// Fate implements upload.Listing. Of several entries, the one that needs the most attention counts.
func (s *listing) Fate() upload.Fate {
	s.list.mu.Lock()
	defer s.list.mu.Unlock()
	for _, wanted := range []upload.Fate{upload.FateUnsent, upload.FateAcknowledged, upload.FateDropped} {
		if slices.ContainsFunc(s.fates, func(fate *upload.Fate) bool { return *fate == wanted }) {
			return wanted
		}
	}
	return upload.FateArrived
}

// newListingLocked returns the listing of an upload whose images have gone into these entries.
func (l *List) newListingLocked(entries []*entry) *listing {
	s := &listing{list: l}
	if len(entries) == 1 {
		s.study = entries[0].shownStudy()
	}
	for _, e := range entries {
		s.fates = append(s.fates, e.fate)
	}
	return s
}
