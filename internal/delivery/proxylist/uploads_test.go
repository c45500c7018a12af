package proxylist

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
)

func TestUploads_OnlyTheSameServersConfirmationOfEachImageClearsAnEntry(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(stored, "c.1")
		s.upload(attempt{}, "a.1", "a.2", "b.1")
		s.upload(attempt{outcome: upload.OutcomeUnknown}, "a.2", "a.3")
		s.upload(attempt{server: "other", outcome: upload.OutcomeStored}, "a.1", "a.2", "a.3")
		s.upload(attempt{headers: "tenant", outcome: upload.OutcomeStored}, "a.1", "a.2", "a.3")
		s.upload(stored, "a.4", "c.1")
		s.upload(stored)
		time.Sleep(24 * time.Hour)
		s.want("pacs a 3", "pacs b 1")
		s.upload(stored, "a.1", "b.1")
		s.want("pacs a 2")
		s.upload(attempt{outcome: upload.OutcomeDuplicate}, "a.2", "a.3")
		s.want()
	})
}

func TestUploads_OfAnotherSeriesClearOnlyTheirOwnImages(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{series: "1.1"}, "a.1", "a.2")
		s.upload(attempt{series: "1.2"}, "a.1")
		s.restart()
		s.upload(attempt{series: "1.3", outcome: upload.OutcomeStored}, "a.1", "a.2")
		s.want("pacs a 3")
		s.upload(attempt{series: "1.1", outcome: upload.OutcomeStored}, "a.1", "a.2")
		s.want("pacs a 1")
	})
}

func TestUploads_AnIncompleteEntryLeavesOnlyWithOneUploadOfAllThatWasSeen(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{isIncomplete: true}, "a.1", "a.2", "b.1", "b.2")
		s.upload(attempt{isIncomplete: true, outcome: upload.OutcomeStored}, "a.1", "a.2")
		s.want("pacs a 2+", "pacs b 2+", "pacs unchecked")
		s.upload(stored, "a.1", "a.2", "a.3", "b.1")
		s.want("pacs b 1+", "pacs unchecked")
		s.restart()
		s.upload(stored, "b.2")
		s.upload(stored, "b.2", "b.3")
		s.want("pacs b unchecked", "pacs unchecked")
		s.upload(attempt{}, "b.2")
		s.want("pacs b 1+", "pacs unchecked")
		s.upload(stored, "b.1", "b.2", "b.3")
		s.want("pacs unchecked")
	})
}

func TestConfirm_EndsOnlyWhatWasComparedAndNoLoss(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{isIncomplete: true}, "a.1", "b.1")
		s.addLoss()
		study, comparedStudy := s.recordOf("b")
		uncheckedEntry, comparedUnchecked := s.recordOf("")
		time.Sleep(time.Second)
		s.upload(attempt{isIncomplete: true}, "b.2")
		for _, err := range []error{s.Confirm(study, comparedStudy.FailedAt), s.Confirm(uncheckedEntry, comparedUnchecked.FailedAt), s.Confirm(comparedUnchecked.To.Hash+"/", comparedUnchecked.FailedAt)} {
			if !errors.Is(err, resend.ErrNoMatch) {
				s.Errorf("a loss, or a comparison from before the last failure: %v", err)
			}
		}
		for _, name := range []string{"a", ""} {
			id, record := s.recordOf(name)
			s.Confirm(id, record.FailedAt)
		}
		s.want("pacs b 2+", "pacs unknown")
	})
}

func TestUploads_ThatAreBrokenOffAreUncheckedAndNoJobExplainsThem(t *testing.T) {
	for entry, isIncomplete := range map[string]bool{"pacs a 1": false, "pacs a 1+": true} {
		withSite(t, func(s *site) {
			s.upload(attempt{isBrokenOff: true, isIncomplete: isIncomplete}, "a.1")
			s.wantTraces(0, true)
			s.restart()
			s.want(entry, "pacs unchecked")
			id, record := s.recordOf("")
			s.Confirm(id, record.FailedAt)
			s.want(entry)
		})
	}
}

func TestUploads_AreHeldIfSendingThemMightBeWrong(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{headers: "north"}, "a.1")
		s.upload(attempt{headers: "south"}, "a.1")
		s.upload(attempt{outcome: upload.OutcomeRefused}, "b.1")
		s.upload(attempt{meanwhile: func() { time.Sleep(time.Millisecond); s.NoteCancel() }}, "c.1")
		s.upload(attempt{}, "c.2", "d.1")
		s.upload(stored, "a.1")
		s.want("pacs a 1 headers", "pacs a 1 headers", "pacs b 1 refused", "pacs c 2 cancelled", "pacs d 1")
		s.upload(attempt{headers: "north", outcome: upload.OutcomeStored}, "a.1")
		s.upload(attempt{}, "b.1")
		s.want("pacs a 1 headers", "pacs b 1", "pacs c 2 cancelled", "pacs d 1")
	})
}

func TestUploads_ToAnotherURLClearNothing(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{}, "a.1")
		s.upload(attempt{server: "other"}, "b.1")
		before := s.servers
		s.servers = []resend.Server{{Name: "pacs", URL: "https://new/"}}
		s.upload(stored, "a.1")
		s.want("pacs a 1 url_changed", "other b 1 server_removed")
		s.servers = before
		s.want("pacs a 1", "other b 1")
	})
}

func TestUploads_RememberThatAJobCouldHaveBeenCancelledUnseen(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{meanwhile: func() { time.Sleep(time.Minute) }}, "a.1")
		s.upload(attempt{}, "a.1", "b.1")
		_, slow := s.recordOf("a")
		_, fast := s.recordOf("b")
		if slow.SlowAt.IsZero() || !fast.SlowAt.IsZero() {
			s.Errorf("%+v, %+v", slow, fast)
		}
	})
}

func TestUploads_BeyondTheLimitsAreReported(t *testing.T) {
	withSite(t, func(s *site) {
		s.limits = limits{entries: 4, images: 4, imagesOfStudy: 3}
		s.upload(attempt{}, "a.1", "a.2", "a.3")
		s.want("pacs a 3")
		s.upload(attempt{}, "a.4")
		s.upload(attempt{}, "b.1", "b.2")
		s.upload(attempt{}, "c.1")
		s.upload(attempt{isIncomplete: true}, "d.1")
		s.want("pacs a 3+", "pacs b 1+", "pacs c 0+", "pacs unknown", "pacs unchecked")
		if cause := s.Summary().Servers["pacs"].GapCause; cause != causeFull || strings.Count(s.log.String(), "is full") != 1 {
			s.Errorf("the cause is %q, and the log:\n%s", cause, s.log.String())
		}
		s.Drop(s.Context(), resend.Selection{})
		s.upload(attempt{}, "e.1", "e.2", "e.3")
		s.want("pacs e 3", "pacs unknown", "pacs unchecked")
	})
}

func TestActions_ApplyOnlyToTheirSelectionAndState(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{}, "a.1", "b.1")
		s.addLoss()
		s.upload(attempt{server: "other"}, "a.1")
		if _, err := s.Acknowledge(s.Context(), resend.Selection{Study: "a"}); !errors.Is(err, resend.ErrNoMatch) {
			s.Errorf("acknowledging a waiting study: %v", err)
		}
		if _, err := s.Resend(s.Context(), resend.Selection{}); !errors.Is(err, ErrUseCommand) {
			s.Errorf("resending: %v", err)
		}
		s.Drop(s.Context(), resend.Selection{State: resend.StateHeld})
		s.Drop(s.Context(), resend.Selection{Server: "pacs", Study: "a"})
		s.want("pacs b 1", "other a 1", "pacs unknown")
		s.upload(attempt{}, "a.1")
		s.Drop(s.Context(), resend.Selection{Server: "pacs", Study: "a", AlsoFor: []string{"other"}})
		s.want("pacs b 1", "pacs unknown")
		s.Drop(s.Context(), resend.Selection{})
		s.want("pacs unknown")
		s.Acknowledge(s.Context(), resend.Selection{Server: "pacs", Study: resend.Unknown})
		s.Abort(s.Context()) // The actions must already be stored.
		s.start()
		s.want("pacs unchecked", "other unchecked")
	})
}

func TestUploads_WithWrongCredentialsLeaveOneEntryForUnknownStudies(t *testing.T) {
	withSite(t, func(s *site) {
		for range 3 {
			s.NoteOwnHeaders(s.servers[0].Name, s.servers[0].URL)
		}
		s.upload(stored, "a.1")
		s.want("pacs unknown")
		s.kill()
		if fix := s.Summary().Servers["pacs"].GapCause.Kind.AdviceIfFailing(); fix == "" {
			s.Error("after a restart, nothing says that the login must be corrected")
		}
	})
}

func TestDrop_SaysThatARunningUploadMayStillArrive(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{}, "a.1", "b.1")
		_, finish := s.BeginUpload(upload.Request{Server: s.servers[0].Name, URL: s.servers[0].URL, First: dicomweb.Image{Study: "a"}})
		defer finish(upload.Result{IsComplete: true})
		if selected, err := s.Drop(s.Context(), resend.Selection{}); err != nil || selected.Studies != 2 || fmt.Sprint(selected.Uploading) != "[{pacs a}]" {
			s.Errorf("the drop has returned %+v, %v", selected, err)
		}
	})
}

func TestSummary_IsPartialOnlyForTheStateOfAPartlyReadUpload(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{}, "a.1")
		s.upload(attempt{isIncomplete: true, headers: "north"}, "b.1")
		if got := s.Summary().Servers["pacs"]; got.Waiting.IsPartial || !got.Held.IsPartial {
			s.Errorf("%+v", got)
		}
	})
}
