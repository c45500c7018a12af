package proxylist

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/domain/cause"
)

// wantTraces checks how many uploads of the unchecked entry a job can explain, and whether it has any other.
func (s *site) wantTraces(count int, hasOthers bool) {
	s.Helper()
	_, uncheckedEntry := s.recordOf("")
	traces := slices.DeleteFunc(slices.Clone(uncheckedEntry.PartialUploads), func(u PartialUpload) bool { return u.Image == 0 })
	if len(traces) != count || len(traces) < len(uncheckedEntry.PartialUploads) != hasOthers {
		s.Errorf("the unchecked entry has the uploads %v, want %d with a trace", uncheckedEntry.PartialUploads, count)
	}
}

func TestUncheckedEntry_IsKeptApartFromEveryLoss(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{isIncomplete: true}, "a.1")
		s.addLoss()
		// Version 1.11.0 has stored such a loss for an upload that was running when it was killed.
		s.journal.Put("running/ID", map[string]any{"to": archives.NewDestination(s.servers[0].Name, s.servers[0].URL), "cause": "killed [broken_off]", "uploads": 1})
		s.upload(attempt{isIncomplete: true}, "a.1")
		s.restart()
		s.upload(stored, "a.1", "a.2")
		s.want("pacs unchecked", "pacs unknown")
		server := s.Summary().Servers["pacs"]
		if server.GapCause.Kind != cause.WrongLogin|cause.BrokenOff || server.UncheckedCause != causePartlyRead {
			s.Errorf("the loss has the cause %#v, and the unchecked entry %#v", server.GapCause, server.UncheckedCause)
		}
		s.Drop(s.Context(), resend.Selection{})
		s.Acknowledge(s.Context(), resend.Selection{State: resend.StateLost})
		s.want("pacs unchecked")
		s.Acknowledge(s.Context(), resend.Selection{Study: resend.Unknown})
		s.want()
	})
}

func TestUncheckedEntry_HasNoTraceOfAHeldUploadOrACrash(t *testing.T) {
	for name, event := range map[string]func(*site){
		"headers": func(s *site) { s.upload(attempt{isIncomplete: true, headers: "tenant"}, "b.1") },
		"cancel": func(s *site) {
			s.upload(attempt{isIncomplete: true, meanwhile: func() { time.Sleep(time.Millisecond); s.NoteCancel() }}, "b.1")
		},
		"no image": func(s *site) { s.upload(attempt{isIncomplete: true}) },
		"crash":    func(s *site) { s.kill() },
	} {
		t.Run(name, func(t *testing.T) {
			withSite(t, func(s *site) {
				s.upload(attempt{isIncomplete: true}, "a.1")
				s.restart()
				s.wantTraces(1, false)
				time.Sleep(time.Second)
				event(s)
				s.wantTraces(1, true)
			})
		})
	}
}

func TestUncheckedEntry_IsBoundedWithoutClaimingToKnowAllUploads(t *testing.T) {
	var uncheckedEntry Record
	for i := range maxPartialUploads + 1 {
		uncheckedEntry.addPartialUploads([]PartialUpload{{FailedAt: time.Unix(int64(i), 0)}})
	}
	if len(uncheckedEntry.PartialUploads) != maxPartialUploads || !uncheckedEntry.PartialUploads[0].FailedAt.IsZero() {
		t.Errorf("the unchecked entry has %d uploads, and the first is %v", len(uncheckedEntry.PartialUploads), uncheckedEntry.PartialUploads[0])
	}
	seen := make([]SeenStudy, maxSeenStudies+1)
	for i := range seen {
		seen[i].Study = fmt.Sprint(i)
	}
	if uncheckedEntry.addSeen(seen); len(uncheckedEntry.Seen) != maxSeenStudies || len(uncheckedEntry.PartialUploads) != 1 {
		t.Errorf("the unchecked entry has %d studies and %d uploads", len(uncheckedEntry.Seen), len(uncheckedEntry.PartialUploads))
	}
}

func TestUncheckedEntry_RemembersWhatHasBecomeOfItsStudies(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{isIncomplete: true}, "a.1", "b.1", "c.1")
		s.upload(stored, "a.1", "a.2", "d.1")
		s.upload(stored, "e.1")
		s.Drop(s.Context(), resend.Selection{Study: "b"})
		s.restart()
		_, uncheckedEntry := s.recordOf("")
		var got []string
		for _, seen := range uncheckedEntry.Seen {
			got = append(got, fmt.Sprint(seen.Study, " ", seen.Confirmed, " ", seen.IsDropped))
		}
		if slices.Sort(got); strings.Join(got, "|") != "a 2 false|b 0 true|c 0 false|d 1 false" {
			s.Errorf("the unchecked entry has seen %q", got)
		}
	})
}

// Version 1.10.0 keeps only the last cause, so its entry may hide a crash.
func TestUncheckedEntry_OfTheFirstFormatHasNoTrace(t *testing.T) {
	withSite(t, func(s *site) {
		hash := s.servers[0].Hash()
		s.Close(s.Context())
		os.WriteFile(s.folder+"/unsent-0.json", []byte(`{"version":1,"process":"P","host":"","pages":1,"written_at":"2027-01-05T08:00:00Z","closed":true}`), 0o600)
		os.WriteFile(s.folder+"/unsent-1.json", []byte(`{"`+hash+`/":{"to":{"hash":"`+hash+`","server":"pacs","url":"https://pacs"},
			"cause":"failed uploads were too large [partly_read]","since":"2027-01-05T08:00:00Z","uploads":2,"failed_at":"2027-01-05T08:00:00Z"}}`), 0o600)
		s.start()
		s.upload(attempt{isIncomplete: true}, "a.1")
		s.want("pacs a 1+", "pacs unchecked")
		s.wantTraces(1, true)
	})
}

func TestUncheckedEntry_FollowsAKillOrAStopThatCannotWrite(t *testing.T) {
	withSite(t, func(s *site) {
		s.restart()
		s.want()
		time.Sleep(12 * time.Hour)
		s.kill()
		s.want("pacs unchecked", "other unchecked")
		if _, uncheckedEntry := s.recordOf(""); time.Since(uncheckedEntry.Since) > 2*time.Hour {
			s.Errorf("the unchecked entry goes back %v, so a comparison would too", time.Since(uncheckedEntry.Since))
		}
		s.Acknowledge(s.Context(), resend.Selection{})
		time.Sleep(time.Second)
		os.Rename(s.folder, s.folder+".away")
		os.WriteFile(s.folder, nil, 0o600)
		s.upload(attempt{}, "a.1")
		s.Close(s.Context())
		os.Remove(s.folder)
		os.Rename(s.folder+".away", s.folder)
		s.start()
		s.want("pacs unchecked", "other unchecked")
	})
}

func TestExtend_AJobsStudyStillWaitsAfterOneOfItsImagesHasArrived(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{isIncomplete: true}, "a.1")
		id, _ := s.recordOf("")
		if err := s.Extend(s.Context(), JobStudy{UncheckedID: id, Study: "b"}); err != nil {
			s.Fatal(err)
		}
		s.upload(stored, "b.1")
		isWaiting := func(e resend.Entry) bool { return e.Study == "b" && e.State == resend.StateWaiting }
		if list := s.List.List(s.Context()); !slices.ContainsFunc(list, isWaiting) {
			s.Errorf("the list is %+v", list)
		}
	})
}

func TestExtend_HoldsAStudyOnlyWithAReason(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{}, "listed.1")
		s.upload(attempt{isIncomplete: true}, "a.1")
		for study, whyHeld := range map[string]string{"listed": "a reason", "new": "a reason", "wanted": ""} {
			id, _ := s.recordOf("")
			if err := s.Extend(s.Context(), JobStudy{UncheckedID: id, Study: study, WhyHeld: whyHeld}); err != nil {
				s.Fatal(err)
			}
			s.upload(attempt{}, study+".2")
			s.restart()
			if _, r := s.recordOf(study); (r.Hold == resend.HoldCancelled) != (whyHeld != "") || !strings.Contains(r.Cause.Text, whyHeld) {
				s.Errorf("%s has the hold %q and the cause %q", study, r.Hold, r.Cause)
			}
		}
	})
}

func TestGap_LastsFromTheLastStoredFailureUntilTheNextStart(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{}, "a.1")
		time.Sleep(time.Minute)
		s.upload(attempt{}, "a.2")
		_, last := s.recordOf("a")
		time.Sleep(time.Minute)
		killedAt := time.Now()
		s.kill()
		_, unchecked := s.recordOf("")
		if gap := unchecked.PartialUploads[0]; !gap.GapSince.Equal(last.FailedAt) || gap.FailedAt.Before(killedAt) {
			s.Errorf("the gap is %+v, and the last failure was at %v", gap, last.FailedAt)
		}
	})
}
