package proxyresend

import (
	"errors"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/delivery/resend/backlog"
)

func heldAsDropped(r *Resend, s *study) {
	heldAs(resend.HoldCancelled)(r, s)
	s.record.Cause = backlog.CauseDropped
}

func heldAsLeftOut(r *Resend, s *study) {
	heldAs(resend.HoldCancelled)(r, s)
	s.record.Cause = backlog.CauseLeftOut
}

func TestLeavesHeld_UnlessTheOperatorHasChosenTheEntry(t *testing.T) {
	for name, test := range map[string]struct {
		facts facts
		want  bool
	}{
		"waiting":                                 {nil, false},
		"rejected":                                {facts{heldAs(resend.HoldRefused)}, false},
		"own headers":                             {facts{heldAs(resend.HoldOwnHeaders)}, true},
		"own headers, by server":                  {facts{heldAs(resend.HoldOwnHeaders), serverIsNamed}, true},
		"own headers, by state":                   {facts{heldAs(resend.HoldOwnHeaders), heldAreSelected}, false},
		"a new Url":                               {facts{heldAs(resend.HoldURLChanged)}, true},
		"a new Url, by name":                      {facts{heldAs(resend.HoldURLChanged), studyIsNamed}, false},
		"a removed server, by name":               {facts{heldAs(resend.HoldServerRemoved), studyIsNamed}, true},
		"dropped, by state and server":            {facts{heldAsDropped, heldAreSelected, serverIsNamed}, true},
		"dropped, by name":                        {facts{heldAsDropped, studyIsNamed}, false},
		"dropped, by name, with two servers":      {facts{heldAsDropped, studyIsNamed, twoServers}, true},
		"dropped, by name and one of two servers": {facts{heldAsDropped, studyIsNamed, twoServers, serverIsNamed}, false},
	} {
		r, s := newResend(test.facts...)
		if got := r.leavesHeld(s.entry); got != test.want || (r.results.count(resultHeld) == 1) != test.want {
			t.Errorf("%s: got %t and the results %v", name, got, r.results)
		}
	}
}

func TestChoose_OverridesOnlyWhatTheEntryIsAlreadyHeldFor(t *testing.T) {
	for name, test := range map[string]struct {
		facts                      facts
		ignoresDrops, ignoresRules bool
	}{
		"waiting":                             {nil, false, false},
		"waiting, by name":                    {facts{studyIsNamed}, false, false},
		"cancelled, by name":                  {facts{heldAs(resend.HoldCancelled), studyIsNamed}, false, false},
		"dropped, by state":                   {facts{heldAsDropped, heldAreSelected}, false, false},
		"dropped, by name":                    {facts{heldAsDropped, studyIsNamed}, true, false},
		"dropped, by name, with two servers":  {facts{heldAsDropped, studyIsNamed, twoServers}, false, false},
		"left out, by state":                  {facts{heldAsLeftOut, heldAreSelected}, false, false},
		"left out, by name":                   {facts{heldAsLeftOut, studyIsNamed}, false, true},
		"left out, by name, with two servers": {facts{heldAsLeftOut, studyIsNamed, twoServers}, false, false},
	} {
		r, s := newResend(test.facts...)
		if got := r.choose(s, (*study).selectForSending); got.IgnoresDrops != test.ignoresDrops || got.IgnoresRules != test.ignoresRules {
			t.Errorf("%s: it ignores drops: %t, and rules: %t", name, got.IgnoresDrops, got.IgnoresRules)
		}
	}
}

func TestChoose_TakesNoImageForAJobsUnlessTheListOrTheJobNamesIt(t *testing.T) {
	for name, test := range map[string]struct {
		fact                fact
		wasInJob, hasFailed bool
	}{
		"the list names it":     {imageHasFailed, true, true},
		"a job names it":        {jobHadImage(sourceStudy), true, false},
		"a job may have had it": {uploadWasPartlyRead, false, false},
	} {
		r, s := newResend(test.fact)
		choice := r.choose(s, (*study).selectForSending)
		if choice.WasInJob(theImage) != test.wasInJob || choice.HasFailed(theImage) != test.hasFailed {
			t.Errorf("%s: it was in a job: %t, and has failed: %t", name, choice.WasInJob(theImage), choice.HasFailed(theImage))
		}
	}
}

func TestResendTo_LeavesOutACancelledJobUnlessItsStudyIsChosen(t *testing.T) {
	cancelledAt := func(seconds float64) fact {
		return func(r *Resend, _ *study) { r.site.history.cancelled = []time.Time{at(seconds)} }
	}
	for name, test := range map[string]struct {
		facts     facts
		isLeftOut bool
	}{
		"cancelled as the upload failed": {facts{cancelledAt(11)}, true},
		"cancelled, but named":           {facts{cancelledAt(11), studyIsNamed}, false},
		"an earlier job was cancelled":   {facts{cancelledAt(5)}, false},
		"a later job was cancelled":      {facts{cancelledAt(20)}, false},
	} {
		r, s := newResend(test.facts...)
		startInstance(t, r, archiveURL)
		err := r.resendTo(t.Context(), "pacs", []*entry{s.entry}, nil)
		wasCompared := err != nil && strings.Contains(err.Error(), "has no Orthanc")
		if wasCompared == test.isLeftOut || (r.results.count(resultCancelled) == 1) != test.isLeftOut {
			t.Errorf("%s: the results are %v: %v", name, r.results, err)
		}
	}
}

func TestLocate_StopsIfTheUrlHasChangedSinceTheListWasRead(t *testing.T) {
	urlHasChanged := func(_ *Resend, s *study) { s.delivery.url = "https://other.example/" }
	for name, test := range map[string]struct {
		facts facts
		stops bool
	}{
		"the same Url":              {nil, false},
		"another Url":               {facts{urlHasChanged}, true},
		"the list has said so":      {facts{urlHasChanged, heldAs(resend.HoldURLChanged)}, false},
		"held studies are selected": {facts{urlHasChanged, heldAreSelected}, false},
	} {
		r, s := newResend(test.facts...)
		if studies, err := r.locate(s.delivery, []*entry{s.entry}); (err != nil) != test.stops || (len(studies) == 0) != test.stops {
			t.Errorf("%s: got %d studies: %v", name, len(studies), err)
		}
	}
}

func TestRecheckServer_StopsIfTheUrlChangesDuringTheResend(t *testing.T) {
	r, s := newResend()
	comparison, _ := r.compare(t.Context(), "pacs", nil, (*study).selectForSending) // It fails without an Orthanc.
	a := &archive{Comparison: comparison, site: r.site, delivery: s.delivery}
	for url, want := range map[string]string{"https://other.example/": "has changed", "": "has changed", archiveURL: "has no Orthanc"} {
		startInstance(t, r, url)
		if err := a.RecheckServer(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with the Url %q, got %v, want %q", url, err, want)
		}
	}
}

func TestChooseName_GuessesNoArchiveOrTenant(t *testing.T) {
	const (
		here      = "http://sidecar/pacs/"
		otherHost = "http://other/pacs/"
		otherPath = "http://sidecar/research/"
	)
	for name, test := range map[string]struct {
		urls map[string]string
		hold resend.Hold
		want string // It is empty if the study must not be sent.
	}{
		"the same name leads to another sidecar": {map[string]string{"pacs": otherHost, "cloud": here}, "", "cloud"},
		"the same name leads to another archive": {map[string]string{"pacs": otherPath, "cloud": here}, "", "cloud"},
		"no name leads here":                     {map[string]string{"pacs": otherHost}, "", ""},
		"the default port":                       {map[string]string{"cloud": "http://SIDECAR:80/pacs"}, "", "cloud"},
		"another port":                           {map[string]string{"cloud": "http://sidecar:81/pacs"}, "", ""},
		"two names, and one is the same":         {map[string]string{"pacs": here, "tenant": here}, "", "pacs"},
		"two other names":                        {map[string]string{"cloud": here, "tenant": here}, "", ""},
		"two names, and own headers":             {map[string]string{"pacs": here, "tenant": here}, resend.HoldOwnHeaders, ""},
		"one name, and own headers":              {map[string]string{"cloud": here}, resend.HoldOwnHeaders, "cloud"},
	} {
		_, s := newResend(heldAs(test.hold))
		s.record.Host = "sidecar"
		sidecar := &site{isSidecar: true, orthancServers: map[string]verify.Server{}}
		for server, url := range test.urls {
			sidecar.orthancServers[server] = verify.Server{Name: server, URL: url}
		}
		if got, err := sidecar.chooseName(s.entry); got != test.want || (err != nil) != (test.want == "") {
			t.Errorf("%s: got %q, want %q: %v", name, got, test.want, err)
		}
	}
}

func TestSettle_ClearsOnlyAStudyThatHasArrived(t *testing.T) {
	isListed := foundAs(verify.Listed)
	for name, test := range map[string]struct {
		facts facts
		want  resultKind
	}{
		"the archive has it":           {facts{imageHasFailed, isListed}, resultArrived},
		"its upload has cleared it":    {facts{isListed, entryIsGone}, resultArrived},
		"the archive lacks it":         {facts{foundAs(verify.Missing)}, resultStopped},
		"the archive lacks a part":     {facts{foundAs(verify.Incomplete), entryIsGone}, resultStopped},
		"it cannot be compared":        {facts{isListed, func(_ *Resend, s *study) { s.finding.Err = errors.New("timeout") }}, resultUnchecked},
		"it was deleted":               {facts{foundAs(verify.Deleted)}, resultDeleted},
		"a listed image was deleted":   {facts{isListed, func(_ *Resend, s *study) { s.latest.Images = withAnother }}, resultDeleted},
		"it has failed again":          {facts{imageHasFailed, isListed, studyFailsAgain}, resultFailedAgain},
		"it has failed, and then come": {facts{imageHasFailed, isListed, studyFailsAgain, imageWasResent}, resultArrived},
	} {
		r, s := newResend(test.facts...)
		startInstance(t, r, archiveURL)
		if got, detail := r.settle(t.Context(), s); got != test.want {
			t.Errorf("%s: got result %d, want %d: %s", name, got, test.want, detail)
		}
	}
}
