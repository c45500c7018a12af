package proxyresend

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/delivery/proxylist"
	"orthanc-oauth/internal/delivery/resend"
)

func operatorSays(isYes bool) fact {
	return func(r *Resend, _ *study) { r.Ask = func(string) (_, isAnswered bool) { return isYes, true } }
}

func nobodyAnswers(r *Resend, _ *study) {
	r.Ask = func(string) (isYes, isAnswered bool) { return false, false }
}

func consentIsGiven(r *Resend, _ *study)    { r.SendsWithoutAsking = true }
func studyNeedsConsent(_ *Resend, s *study) { s.whyHeld = "a reason to hold" }

// hasOnly reports whether the results count one study of each kind, and no other.
func (r results) hasOnly(kinds ...resultKind) bool {
	return len(r) == len(kinds) && !slices.ContainsFunc(kinds, func(kind resultKind) bool { return r.count(kind) != 1 })
}

func TestDecide_SendsNothingIfOrthancCannotBeRead(t *testing.T) {
	r, s := newResend(imageHasFailed, consentIsGiven)
	if studies, err := r.decide(t.Context(), s.delivery, route{name: "pacs"}, []*study{s}); err == nil || len(studies) > 0 {
		t.Errorf("got %d studies: %v", len(studies), err)
	}
}

func TestFindJobsWithDrops_KnowsADropFromTheListOrFromOrthanc(t *testing.T) {
	for name, test := range map[string]struct {
		facts facts
		want  bool
	}{
		"no drop":                   {nil, false},
		"the study is not taken up": {facts{func(_ *Resend, s *study) { clear(s.delivery.studies) }}, false},
		"the study is not compared": {facts{func(_ *Resend, s *study) { s.finding = nil }}, false},
		"the list knows of it":      {facts{func(_ *Resend, s *study) { s.delivery.seen[s.id] = proxylist.SeenStudy{IsDropped: true} }}, true},
		"Orthanc has its record":    {facts{func(_ *Resend, s *study) { s.finding.DroppedImageIDs = []string{theImage.ID} }}, true},
	} {
		_, s := newResend(test.facts...)
		shared := new(job)
		for id := range strings.FieldsSeq("study a b c d e f g") { // No other study of the job may hide the drop, in any order.
			s.delivery.jobsOf[id] = []*job{shared}
		}
		if got := s.delivery.findJobsWithDrops()[shared]; got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestFindReasonToHold_ImagesThatOnlyADoubtfulJobNames(t *testing.T) {
	const (
		gap  = "while the sidecar was down"
		drop = "another study of its job was dropped"
	)
	inGap := jobHadImage(sourceGap)
	inJob := jobHadImage(sourceUnchecked)
	otherJob := func(_ *Resend, s *study) { s.delivery.jobsOf[s.id] = append(s.delivery.jobsOf[s.id], new(job)) }
	wasShown := func(_ *Resend, s *study) { s.delivery.seen[s.id] = proxylist.SeenStudy{} }
	for name, test := range map[string]struct {
		facts   facts
		hasDrop bool
		want    string
	}{
		"no job names it":                      {facts{imageIsMissing}, false, ""},
		"an ordinary job":                      {facts{imageIsMissing, inJob, studyIsUnlisted}, false, ""},
		"a job in a gap":                       {facts{imageIsMissing, inGap}, false, gap},
		"a job in a gap, and one without it":   {facts{imageIsMissing, inGap, otherJob}, false, gap},
		"a job in a gap, and an ordinary one":  {facts{imageIsMissing, inGap, inJob}, false, ""},
		"a job in a gap, and the list has it":  {facts{imageIsMissing, inGap, imageHasFailed}, false, ""},
		"a job in a gap, but it has arrived":   {facts{inGap}, false, ""},
		"a job with a drop":                    {facts{imageIsMissing, inJob, studyIsUnlisted}, true, drop},
		"a job with a drop, but it is listed":  {facts{imageIsMissing, inJob}, true, ""},
		"a job with a drop, but it was listed": {facts{imageIsMissing, inJob, studyIsUnlisted, wasShown}, true, ""},
		"a job with a drop, but it has come":   {facts{inJob, studyIsUnlisted}, true, ""},
	} {
		_, s := newResend(test.facts...)
		hasDrop := map[*job]bool{}
		for _, j := range s.delivery.jobsOf[s.id] {
			hasDrop[j] = test.hasDrop
		}
		if got := s.findReasonToHold(hasDrop); !strings.Contains(got, test.want) || (got == "") != (test.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestFindImagesInArchive_BelievesNoListingOfAFailedImage(t *testing.T) {
	wasRetried := func(r *Resend, _ *study) {
		r.site.history.named = []*job{{period: period{at(11), at(12)}, server: "pacs", imageIDs: []string{theImage.ID}}}
	}
	for name, test := range map[string]struct {
		facts                                           facts
		hasOtherPatient, isMissing, isKept, isUndecided bool
	}{
		"it has not failed":           {},
		"the archive lacks it":        {facts: facts{imageHasFailed, imageIsMissing, wasRetried}, isMissing: true},
		"the archive lists it":        {facts: facts{imageHasFailed}, isUndecided: true},
		"a later job has sent it":     {facts: facts{imageHasFailed, wasRetried}, isKept: true},
		"the archive has rejected it": {facts: facts{imageHasFailed, wasRetried, heldAs(resend.HoldRefused)}, isMissing: true},
		"it has another patient too":  {facts: facts{imageHasFailed, wasRetried}, hasOtherPatient: true, isMissing: true},
	} {
		r, s := newResend(test.facts...)
		s.isInArchive = nil
		s.isKept = nil
		r.findImagesInArchive(s, "pacs", test.hasOtherPatient)
		if s.isMissing[theImage.ID] != test.isMissing || s.isKept[theImage.ID] != test.isKept || (s.countUndecided() == 1) != test.isUndecided {
			t.Errorf("%s: missing %v, kept %v, %d undecided", name, s.isMissing, s.isKept, s.countUndecided())
		}
	}
}

func TestAskAboutImagesInArchive_SendsASecondCopyOnlyAfterAYes(t *testing.T) {
	for name, test := range map[string]struct {
		answer                    fact
		goesOn, isMissing, isKept bool
		results                   []resultKind
	}{
		"yes":       {answer: operatorSays(true), goesOn: true, isMissing: true},
		"--yes":     {answer: consentIsGiven, goesOn: true, isMissing: true},
		"no":        {answer: operatorSays(false), goesOn: true, isKept: true},
		"no answer": {answer: nobodyAnswers, results: []resultKind{resultUnanswered}},
	} {
		r, s := newResend(imageIsInArchive, test.answer)
		s.isInArchive["retried"] = true
		s.isKept["retried"] = true
		_, certain := newResend(imageIsMissing)
		var text strings.Builder
		r.Text = &text
		got := r.askAboutImagesInArchive(s.delivery, []*study{s, certain})
		if slices.Contains(got, s) != test.goesOn || !slices.Contains(got, certain) || !r.results.hasOnly(test.results...) {
			t.Errorf("%s: %d studies go on, and the results are %v", name, len(got), r.results)
		}
		if s.isMissing[theImage.ID] != test.isMissing || s.isKept[theImage.ID] != test.isKept || s.isMissing["retried"] {
			t.Errorf("%s: missing %v, kept %v", name, s.isMissing, s.isKept)
		}
		if !strings.Contains(text.String(), "\nstudy ") || !strings.Contains(text.String(), "only if they were changed") {
			t.Errorf("%s: the operator has seen:\n%s", name, &text)
		}
	}
}

func TestReasonsToAsk_NameEachDoubt(t *testing.T) {
	const (
		part    = "only a part"
		noQuery = "cannot be asked"
		cancel  = "cancelled or paused"
	)
	jobIsForgotten := func(_ *Resend, s *study) { s.record.SlowAt = at(10) }
	jobIsPaused := func(r *Resend, _ *study) { r.site.history.stopped = []period{{at(5), at(60)}} }
	inJob := jobHadImage(sourceStudy)
	for name, test := range map[string]struct {
		facts           facts
		hasOtherPatient bool
		want            string
	}{
		"a failed image":                  {facts: facts{imageHasFailed}},
		"an image of a known job":         {facts: facts{inJob}},
		"an image that nothing names":     {want: part},
		"such an image has arrived":       {facts: facts{queriesFail, func(_ *Resend, s *study) { clear(s.isMissing) }}},
		"a reason to hold":                {facts: facts{imageHasFailed, studyNeedsConsent}, want: "a reason to hold"},
		"no query for a failed image":     {facts: facts{imageHasFailed, queriesFail}},
		"no query for an image of a job":  {facts: facts{inJob, queriesFail}, want: noQuery},
		"the archive changes UIDs":        {facts: facts{imageHasFailed, func(_ *Resend, s *study) { s.queryErr = verify.ErrOtherUIDs }}, want: noQuery},
		"a slow job is forgotten":         {facts: facts{imageHasFailed, jobIsForgotten}, want: cancel},
		"a job is paused":                 {facts: facts{imageHasFailed, jobIsPaused}, want: cancel},
		"a job is paused, but it's named": {facts: facts{imageHasFailed, jobIsPaused, studyIsNamed}},
		"a job is paused, but no entry":   {facts: facts{inJob, jobIsPaused, studyIsUnlisted}},
		"another patient":                 {facts: facts{imageHasFailed}, hasOtherPatient: true, want: "another patient"},
		"another patient, by state":       {facts: facts{imageHasFailed, heldAreSelected}, hasOtherPatient: true, want: "another patient"},
		"another patient, by name":        {facts: facts{imageHasFailed, studyIsNamed}, hasOtherPatient: true},
	} {
		r, s := newResend(append(facts{imageIsMissing}, test.facts...)...)
		got := r.reasonsToAsk(s, test.hasOtherPatient)
		if len(got) != min(len(test.want), 1) || !strings.Contains(strings.Join(got, ""), test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestAskAboutUnwanted_SendsADoubtfulStudyOnlyAfterAYes(t *testing.T) {
	for name, test := range map[string]struct {
		facts          facts
		isSent, isHeld bool
		results        []resultKind
	}{
		"yes":                {facts: facts{operatorSays(true), studyNeedsConsent}, isSent: true},
		"--yes":              {facts: facts{consentIsGiven}, isSent: true},
		"no":                 {facts: facts{operatorSays(false)}, results: []resultKind{resultDeclined}},
		"no answer":          {facts: facts{nobodyAnswers}, results: []resultKind{resultUnanswered}},
		"no, and it is held": {facts: facts{operatorSays(false), studyNeedsConsent}, isHeld: true, results: []resultKind{resultNowHeld}},
	} {
		r, s := newResend(append(facts{imageIsMissing}, test.facts...)...)
		_, certain := newResend(imageIsMissing)
		_, complete := newResend()
		var text strings.Builder
		r.Text = &text
		got := r.askAboutUnwanted(s.delivery, []*study{s, certain, complete}, map[*study][]string{s: {"a doubt"}, complete: {"no matter"}})
		if slices.Contains(got, s) != test.isSent || (s.whyHeld != "") != test.isHeld || !r.results.hasOnly(test.results...) {
			t.Errorf("%s: %d studies go on, the hold is %q, and the results are %v", name, len(got), s.whyHeld, r.results)
		}
		if !slices.Contains(got, certain) || !slices.Contains(got, complete) || !strings.Contains(text.String(), "a doubt") {
			t.Errorf("%s: %d studies go on, and the operator has seen:\n%s", name, len(got), &text)
		}
	}
}

func TestQuestions_AreNotAskedWithoutADoubt(t *testing.T) {
	r, s := newResend(imageHasFailed, imageIsMissing)
	r.Ask = func(question string) (isYes, isAnswered bool) {
		t.Errorf("the resend asks: %s", question)
		return false, false
	}
	if got := r.askAboutUnwanted(s.delivery, r.askAboutImagesInArchive(s.delivery, []*study{s}), nil); len(got) != 1 {
		t.Error("the study is not sent")
	}
}

func TestAskToSend_TakesNoConsentIfTheDetailsCannotBeShown(t *testing.T) {
	r, _ := newResend(consentIsGiven)
	reader, closed := io.Pipe()
	reader.CloseWithError(errors.New("broken pipe"))
	if isYes, isAnswered := r.askToSend(terminal.NewTable(closed, "STUDY"), "Send?"); isYes || isAnswered {
		t.Errorf("got yes %t, answered %t", isYes, isAnswered)
	}
}
