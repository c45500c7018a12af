package proxylist

import (
	"fmt"
	"testing"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/upload"
)

func TestListing_FollowsTheStudiesOfItsOwnUpload(t *testing.T) {
	withSite(t, func(s *site) {
		var listings []upload.Listing
		failure := attempt{isIncomplete: true, onListed: func(l upload.Listing) { listings = append(listings, l) }}
		want := func(fates string) {
			s.Helper()
			var got []string
			for _, l := range listings {
				got = append(got, l.Study()+":"+string(l.Fate()))
			}
			if fmt.Sprint(got) != fates {
				s.Errorf("the fates are %s, want %s", got, fates)
			}
		}
		s.upload(failure, "a.1")
		s.upload(failure, "b.1")
		s.upload(failure, "a.2", "c.1")
		s.upload(failure)
		want("[a:unsent b:unsent :unsent :unsent]")
		s.upload(stored, "a.1", "a.2")
		s.Drop(s.Context(), resend.Selection{Study: "b"})
		want("[a:arrived b:dropped :unsent :unsent]")
		s.Drop(s.Context(), resend.Selection{Study: "c"})
		s.Acknowledge(s.Context(), resend.Selection{})
		s.upload(failure, "a.3") // It changes none of the earlier failures, although it leaves a new unchecked entry.
		want("[a:arrived b:dropped :dropped :acknowledged a:unsent]")
	})
}

func TestActions_TakeOnlyTheCountedEntries(t *testing.T) {
	withSite(t, func(s *site) {
		count := func() resend.Selection {
			counted := map[resend.Fingerprint]bool{}
			for _, e := range s.List.List(s.Context()) {
				counted[e.Fingerprint()] = true
			}
			return resend.Selection{Counted: counted}
		}
		s.upload(attempt{isIncomplete: true}, "a.1")
		s.addLoss()
		before := count()
		s.upload(attempt{isIncomplete: true}, "a.2", "b.1")
		s.addLoss()
		dropped, _ := s.Drop(s.Context(), before)
		outdated, _ := s.Acknowledge(s.Context(), before)
		current, _ := s.Acknowledge(s.Context(), count())
		if got := fmt.Sprint(dropped.Names, outdated.Studies, current.Studies); got != "[{pacs a}] 0 1" {
			s.Errorf("the actions have taken %s", got)
		}
		s.want("pacs b 1+")
	})
}
