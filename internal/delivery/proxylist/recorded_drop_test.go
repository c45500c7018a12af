package proxylist

import (
	"slices"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/upload"
)

func TestDrop_LeavesWhatTheCommandHasNotRecorded(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{}, "a.1", "b.1")
		recorded := map[string]time.Time{}
		for _, study := range []string{"a", "b"} {
			id, record := s.recordOf(study)
			recorded[id] = record.FailedAt
		}
		time.Sleep(time.Second)
		s.upload(attempt{}, "b.2", "c.1")
		s.Drop(s.Context(), resend.Selection{Recorded: map[string]time.Time{}})
		s.want("pacs a 1", "pacs b 2", "pacs c 1")
		s.Drop(s.Context(), resend.Selection{Recorded: recorded})
		s.want("pacs b 2", "pacs c 1")
	})
}

func TestDrop_OfARejectedImageLeavesTheRestOfAnotherJobToBeResent(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{outcome: upload.OutcomeRefused, isIncomplete: true}, "partly-read.1")
		s.upload(attempt{outcome: upload.OutcomeRefused}, "report.1")
		s.Drop(s.Context(), resend.Selection{})
		_, unchecked := s.recordOf("")
		dropped := slices.DeleteFunc(slices.Clone(unchecked.Seen), func(seen SeenStudy) bool { return !seen.IsDropped })
		if len(dropped) != 1 || dropped[0].Study != "partly-read" {
			s.Errorf("the dropped studies of the failed jobs are %+v", dropped)
		}
	})
}

func TestDrop_OfAPartlyReadRejectionKeepsTheRestOfTheStudyListed(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{outcome: upload.OutcomeRefused, isIncomplete: true}, "partly-read.1")
		s.upload(attempt{outcome: upload.OutcomeRefused}, "report.1")
		s.Acknowledge(s.Context(), resend.Selection{})
		s.Drop(s.Context(), resend.Selection{})
		if _, rest := s.recordOf("partly-read"); !rest.IsIncomplete || rest.Hold != "" || rest.Images.Len() > 0 {
			s.Errorf("the rest of the study is %+v", rest)
		}
		for _, repeated := range []resend.Selection{{}, {Study: "partly-read"}} {
			if second, _ := s.Drop(s.Context(), repeated); second.Studies != 0 || second.LeftRest != 1 {
				s.Errorf("the repeated drop has selected %+v", second)
			}
		}
		if rest, _ := s.Drop(s.Context(), resend.Selection{State: resend.StateWaiting}); rest.Studies != 1 || len(rest.GivenUp) > 0 {
			s.Errorf("the drop of the waiting studies has selected %+v", rest)
		}
		s.want()
	})
}

func TestDrop_OfARejectionGivesUpOnlyTheRejectedImages(t *testing.T) {
	withSite(t, func(s *site) {
		rejected := attempt{outcome: upload.OutcomeRefused}
		s.upload(attempt{}, "a.1", "a.2", "a.3", "b.1", "b.report")
		s.upload(rejected, "a.report", "b.report")
		s.upload(rejected, "a.3")
		s.upload(stored, "a.2", "b.report")
		s.restart()
		s.want("pacs a 3 refused", "pacs b 1")
		if selected, _ := s.Drop(s.Context(), resend.Selection{State: resend.StateHeld}); selected.Instances != 2 || len(selected.GivenUp) != 1 {
			s.Errorf("the drop has selected %+v", selected)
		}
		s.want("pacs a 1", "pacs b 1")
		s.upload(stored, "a.1", "b.1")
		s.want()
	})
}

func TestDrop_OfAWithheldStudyLeavesNoRest(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{outcome: upload.OutcomeRefused, isIncomplete: true}, "rejected.1", "rest.1")
		s.Acknowledge(s.Context(), resend.Selection{})
		s.Drop(s.Context(), resend.Selection{Study: "rest"})
		for _, study := range []string{"rejected", "rest"} {
			s.Drop(s.Context(), resend.Selection{Study: study, IsWithheld: true})
		}
		s.want()
	})
}

func TestDrop_AtASidecarCallsAStudyWithheldOnlyIfThatIsRecorded(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{}, "forced.1", "recorded.1")
		id, r := s.recordOf("recorded")
		recorded, _ := s.Drop(s.Context(), resend.Selection{Study: "recorded", Recorded: map[string]time.Time{id: r.FailedAt}})
		forced, _ := s.Drop(s.Context(), resend.Selection{Study: "forced"})
		if len(recorded.Withheld) != 1 || forced.Studies != 1 || len(forced.Withheld) != 0 {
			s.Errorf("the drops have selected %+v and %+v", recorded, forced)
		}
	})
}

func TestHold_MarksADroppedStudyDespiteALaterFailure(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{}, "a.1")
		id, _ := s.recordOf("a")
		if err := s.Hold(id, true); err != nil {
			s.Fatal(err)
		}
		s.upload(attempt{}, "a.2")
		if entries := s.List.List(s.Context()); len(entries) != 1 || entries[0].State != resend.StateHeld || !entries[0].WasDropped {
			s.Errorf("the list is %+v", entries)
		}
	})
}
