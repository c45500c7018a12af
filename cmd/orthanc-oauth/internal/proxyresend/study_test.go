package proxyresend

import (
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/delivery/proxylist"
)

func TestSelect_TakesOnlyImagesThatAJobHadOrMayHaveHad(t *testing.T) {
	const (
		never        = "never"
		unlessListed = "unless listed"
		anyway       = "anyway"
	)
	describe := func(ifAbsent, always []verify.Image) string {
		return map[[2]int]string{{0, 0}: never, {1, 0}: unlessListed, {0, 1}: anyway}[[2]int{len(ifAbsent), len(always)}]
	}
	wasRepeated := func(_ *Resend, s *study) { s.delivery.seen[s.id] = proxylist.SeenStudy{Confirmed: 1} }
	inJob := jobHadImage(sourceUnchecked)
	for name, test := range map[string]struct {
		facts           facts
		survey, sending string
	}{
		"no job had it":                       {nil, never, never},
		"it has failed":                       {facts{imageHasFailed}, unlessListed, anyway},
		"a job names it":                      {facts{inJob}, unlessListed, unlessListed},
		"an unknown job may have had it":      {facts{uploadWasPartlyRead}, unlessListed, unlessListed},
		"the known job did not have it":       {facts{uploadWasPartlyRead, jobOfUploadIsKnown}, never, never},
		"the operator wants no second copy":   {facts{imageHasFailed, imageIsKept}, never, never},
		"somebody has removed the entry":      {facts{inJob, func(_ *Resend, s *study) { s.isTakenOut = true }}, never, never},
		"it has left the list":                {facts{imageHasFailed, imageLeftTheList, inJob}, never, never},
		"the archive has confirmed it":        {facts{inJob, imageIsConfirmed}, never, never},
		"a retry has delivered its study":     {facts{inJob, studyIsUnlisted, wasRepeated}, never, never},
		"only a job names its study":          {facts{inJob, studyIsUnlisted}, unlessListed, unlessListed},
		"its study has failed after a retry":  {facts{inJob, wasRepeated}, unlessListed, unlessListed},
		"it has failed, and queries fail":     {facts{imageHasFailed, queriesFail}, anyway, anyway},
		"a job names it, and queries fail":    {facts{inJob, queriesFail}, anyway, anyway},
		"no job had it, and queries fail too": {facts{queriesFail}, never, never},
	} {
		_, s := newResend(test.facts...)
		all := []verify.Image{theImage}
		if survey, sending := describe(s.selectForSurvey(all)), describe(s.selectForSending(all)); survey != test.survey || sending != test.sending {
			t.Errorf("%s: the survey takes it %q, and the sending %q", name, survey, sending)
		}
	}
}

func TestStudy_ForgetsTheImagesOfAnEarlierComparison(t *testing.T) {
	_, s := newResend(imageIsMissing)
	later := []verify.Image{{ID: "later"}}
	s.selectForSurvey(later)
	s.noteMissing(later)
	if len(s.images) != 1 || s.images["later"] != later[0] || len(s.isMissing) != 1 || !s.isMissing["later"] {
		t.Errorf("the study has %v, and lacks %v", s.images, s.isMissing)
	}
}

func TestUpdate_SendsNoImageThatHasArrivedOrWhoseEntryWasRemoved(t *testing.T) {
	failed := proxylist.Record{Uploads: 1, Images: withTheImage}
	failedAgain := proxylist.Record{Uploads: 2, Images: withTheImage}
	for name, test := range map[string]struct {
		facts                       facts
		latest                      proxylist.Record
		isOpen, wasSent, isTakenOut bool
	}{
		"nothing has changed":              {facts: facts{imageHasFailed}, latest: failed, isOpen: true},
		"only a job names it":              {latest: proxylist.Record{Uploads: 1}, isOpen: true},
		"its study has never been listed":  {facts: facts{entryIsGone}, isOpen: true},
		"the resend has cleared the entry": {facts: facts{imageHasFailed, imageWasResent}, wasSent: true},
		"the resend has delivered it":      {facts: facts{imageHasFailed, imageWasResent}, latest: failed, wasSent: true},
		"a resumed job hides a failure":    {facts: facts{imageHasFailed, imageWasResent}, latest: failedAgain, isOpen: true, wasSent: true},
		"another image has failed again":   {facts: facts{imageWasResent}, latest: proxylist.Record{Uploads: 2, Images: withAnother}, wasSent: true},
		"another job has delivered it":     {facts: facts{imageHasFailed}, latest: proxylist.Record{Uploads: 1}},
		"the archive has confirmed it":     {latest: proxylist.Record{Uploads: 1, Confirmed: withTheImage}},
		"somebody has removed the entry":   {facts: facts{imageHasFailed}, isTakenOut: true},
		"an entry without images is gone":  {isTakenOut: true},
		"a removed entry has come back":    {facts: facts{imageHasFailed, func(_ *Resend, s *study) { s.update(proxylist.Record{}) }}, latest: failed, isTakenOut: true},
	} {
		_, s := newResend(test.facts...)
		s.finding.Missing = []verify.Image{theImage}
		s.update(test.latest)
		if isOpen := len(s.finding.Missing) == 1; isOpen != test.isOpen || s.wasSent != test.wasSent || s.isTakenOut != test.isTakenOut {
			t.Errorf("%s: open %t, sent %t, taken out %t", name, isOpen, s.wasSent, s.isTakenOut)
		}
	}
}

func TestHasFailedAgain_AlsoIfTheEntryWasReplaced(t *testing.T) {
	for name, test := range map[string]struct {
		facts facts
		want  bool
	}{
		"the same entry":  {nil, false},
		"no entry":        {facts{entryIsGone}, false},
		"another failure": {facts{studyFailsAgain}, true},
		"a new entry":     {facts{func(_ *Resend, s *study) { s.latest.Since = at(20) }}, true},
	} {
		if _, s := newResend(test.facts...); s.hasFailedAgain() != test.want {
			t.Errorf("%s: got %t", name, !test.want)
		}
	}
}

func TestIsFailureCovered_OnlyIfNothingThatHasFailedCanBeMissing(t *testing.T) {
	anotherUploadFails := func(_ *Resend, s *study) {
		s.latest.PartialUploads = append(s.latest.PartialUploads, partialUpload(21, theImage.UID()))
	}
	ownJobFails := func(image string) fact {
		return func(_ *Resend, s *study) { s.delivery.noteJob(failedJob(20, 21.5, image)) }
	}
	for name, test := range map[string]struct {
		facts facts
		want  bool
	}{
		"the image was resent":                {facts{imageWasResent}, true},
		"the image is kept":                   {facts{imageIsKept}, true},
		"the image was not resent":            {nil, false},
		"the job for the image has failed":    {facts{ownJobFails(theImage.ID)}, false},
		"the archive lacks another image":     {facts{imageWasResent, foundAs(verify.Incomplete)}, false},
		"somebody else's upload has failed":   {facts{imageWasResent, anotherUploadFails}, false},
		"the own job had another first image": {facts{imageWasResent, anotherUploadFails, ownJobFails("another")}, false},
		"the failed upload was the resend's":  {facts{imageWasResent, anotherUploadFails, ownJobFails(theImage.ID)}, true},
		"the failed upload is the first one":  {facts{imageWasResent, uploadWasPartlyRead, jobOfUploadIsKnown}, true},
		"the whole study was sent":            {facts{imageWasResent, uploadWasPartlyRead, anotherUploadFails}, true},
	} {
		if _, s := newResend(append(facts{imageHasFailed, foundAs(verify.Listed)}, test.facts...)...); s.isFailureCovered() != test.want {
			t.Errorf("%s: got %t", name, !test.want)
		}
	}
}
