package proxyresend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/util/wording"
)

// This file decides which images of the entries are sent, and asks the operator where that is not clear.

// decide compares the studies with the archive, and returns those that may be sent or cleared.
func (r *Resend) decide(ctx context.Context, d *delivery, to route, studies []*study) ([]*study, error) {
	comparison, err := r.survey(ctx, to.name, studies)
	if err != nil {
		return nil, err
	}
	studies = slices.DeleteFunc(studies, func(s *study) bool { // Nothing says whether these would need a question.
		if s.finding.Err != nil {
			r.results.add(resultUnchecked, s.finding.Err.Error())
		}
		return s.finding.Err != nil
	})
	reasons := map[*study][]string{}
	compared := slices.DeleteFunc(slices.Clone(studies), func(s *study) bool { return len(s.images) == 0 || len(s.finding.DroppedImageIDs) > 0 })
	hasDrop := d.findJobsWithDrops()
	for _, s := range compared {
		hasOtherPatient, err := comparison.HasOtherPatient(ctx, s.finding)
		if err != nil {
			return nil, fmt.Errorf("cannot search for a study in Orthanc: %w", err)
		}
		r.findImagesInArchive(s, to.name, hasOtherPatient)
		s.whyHeld = s.findReasonToHold(hasDrop)
		reasons[s] = r.reasonsToAsk(s, hasOtherPatient)
	}
	studies = r.askAboutUnwanted(d, r.askAboutImagesInArchive(d, studies), reasons)
	for _, s := range compared { // This follows the questions, because the next resend would not ask about a waiting study.
		isCovered := s.record.IsIncomplete && s.whyHeld == "" || s.hasOnlyFailedImages()
		if d.uncheckedEntry == nil || isCovered || s.record.Hold == resend.HoldOwnHeaders {
			continue
		}
		if s.record, err = r.site.listJobStudy(ctx, d, s.entry, s.id, s.whyHeld); err != nil {
			return nil, err
		}
		s.latest = s.record
	}
	return studies, ctx.Err()
}

// findJobsWithDrops returns the failed jobs that had a dropped study. The unchecked entry knows of a drop until the
// study fails again, and the survey has found the drops of the other studies in Orthanc.
func (d *delivery) findJobsWithDrops() map[*job]bool {
	hasDrop := map[*job]bool{}
	for id, jobs := range d.jobsOf {
		s := d.studies[id]
		isDropped := d.seen[id].IsDropped || s != nil && s.finding != nil && len(s.finding.DroppedImageIDs) > 0
		for _, j := range jobs {
			hasDrop[j] = hasDrop[j] || isDropped
		}
	}
	return hasDrop
}

// findReasonToHold says why the missing images that only a failed job names need a person's consent, or returns "".
func (s *study) findReasonToHold(hasDrop map[*job]bool) string {
	jobs := s.delivery.jobsOf[s.id]
	for id := range s.isMissing {
		hasImage := func(j *job) bool { return j.studyOf[id] != "" }
		wasSeen := s.record.Images.Has(keyOf(s.images[id])) || slices.ContainsFunc(jobs, func(j *job) bool { return j.source != sourceGap && hasImage(j) })
		if !wasSeen && slices.ContainsFunc(jobs, hasImage) {
			return "its job failed while the sidecar was down, and may have had its own HttpHeaders, which a resend would omit"
		}
	}
	_, wasShown := s.delivery.seen[s.id]
	if len(s.isMissing) > 0 && !s.isListed() && !wasShown && slices.ContainsFunc(jobs, func(j *job) bool { return hasDrop[j] }) {
		return "another study of its job was dropped"
	}
	return ""
}

// countUnconfirmed counts a study that is not sent after a question.
func (r *Resend) countUnconfirmed(s *study, isAnswered bool) {
	switch {
	case s.whyHeld != "":
		r.results.add(resultNowHeld, "")
	case isAnswered:
		r.results.add(resultDeclined, "")
	default:
		r.results.add(resultUnanswered, "")
	}
}

// survey asks the archive for all images that might be sent. If the archive cannot be asked for a study, as by a client
// that may only upload, all of those images count as missing.
func (r *Resend) survey(ctx context.Context, name string, studies []*study) (*verify.Comparison, error) {
	comparison, err := r.compare(ctx, name, studies, (*study).selectForSurvey)
	unasked := slices.DeleteFunc(slices.Clone(studies), func(s *study) bool { return s.finding.State != verify.Unchecked })
	if len(unasked) == 0 || ctx.Err() != nil {
		return comparison, err
	}
	for _, s := range unasked {
		s.queryErr = cmp.Or(s.finding.Err, unasked[0].finding.Err, err, errors.New("the query has failed"))
	}
	return r.compare(ctx, name, unasked, (*study).selectForSurvey)
}

// findImagesInArchive notes the images whose upload has failed, and which the archive lists nevertheless. It keeps those
// that a later job has delivered, as through another sidecar. If the archive has rejected the images, or may have another
// patient's, its listing shows only that it has another version.
func (r *Resend) findImagesInArchive(s *study, name string, hasOtherPatient bool) {
	s.isInArchive = map[string]bool{}
	s.isKept = map[string]bool{}
	isDelivered := r.site.history.deliveredSince(name, s.record.FailedAt)
	for id, image := range s.images {
		if s.isMissing[id] || !s.record.Images.Has(keyOf(image)) {
			continue
		}
		s.isInArchive[id] = true
		if hasOtherPatient || s.record.Hold == resend.HoldRefused {
			s.isMissing[id] = true
		} else if isDelivered[id] {
			s.isKept[id] = true
		}
	}
}

// countUndecided counts the images in the archive that are neither certain to be sent nor to be kept.
func (s *study) countUndecided() int {
	return len(s.keysOf(func(id string) bool { return s.isInArchive[id] && !s.isMissing[id] && !s.isKept[id] }))
}

// askAboutImagesInArchive asks whether to send images that the archive lists. Only a person's no clears them, because the
// archive may have an earlier version. Without any answer, their studies are left out of the result.
func (r *Resend) askAboutImagesInArchive(d *delivery, studies []*study) []*study {
	isDecided := func(s *study) bool { return s.countUndecided() == 0 }
	undecided := slices.DeleteFunc(slices.Clone(studies), isDecided)
	if len(undecided) == 0 {
		return studies
	}
	table := terminal.NewTable(r.Text, "STUDY", "ACCESSION", "DATE", "ALREADY IN THE ARCHIVE", "MISSING")
	for _, s := range undecided {
		table.AddRow(s.id, s.finding.AccessionNumber, verify.FormatDate(s.finding.Date),
			wording.Count(s.countUndecided(), "image", "images"), wording.Count(len(s.isMissing), "image", "images"))
	}
	table.AddNote("The uploads of these studies have failed, but the archive has images with the same UIDs. " +
		"Those have probably arrived before the failure, or in another way. Send them again only if they were changed in Orthanc. " +
		"The missing images can be sent without them, and the study then leaves the list.")
	isYes, isAnswered := r.askToSend(table, fmt.Sprintf("Send a second copy of the images that are already in %s (%s)?\nYes sends them again; no sends no second copy.", d.server, d.url))
	if !isAnswered {
		for _, s := range undecided {
			r.countUnconfirmed(s, false)
		}
		return slices.DeleteFunc(studies, func(s *study) bool { return !isDecided(s) })
	}
	for _, s := range undecided {
		for id := range maps.Keys(s.isInArchive) {
			s.isKept[id] = s.isKept[id] || !isYes
			if !s.isKept[id] {
				s.isMissing[id] = true
			}
		}
	}
	return studies
}

// reasonsToAsk says why the missing images of a study may not be wanted.
func (r *Resend) reasonsToAsk(s *study, hasOtherPatient bool) (reasons []string) {
	if s.whyHeld != "" {
		reasons = append(reasons, s.whyHeld)
	}
	if s.hasUnlistedImages() {
		reasons = append(reasons, "its job may have had only a part of these")
	}
	if s.queryErr != nil && (!s.hasOnlyFailedImages() || errors.Is(s.queryErr, verify.ErrOtherUIDs)) {
		reasons = append(reasons, "the archive may have some of these, but cannot be asked ("+s.queryErr.Error()+")")
	}
	if r.site.history.mayHideCancel(s.record) && s.isListed() && !r.isDecided() {
		reasons = append(reasons, "its job may have been cancelled or paused")
	}
	if hasOtherPatient && !r.isNamed(s) {
		reasons = append(reasons, "Orthanc has it under another patient too, and the archive may keep the wrong one")
	}
	return reasons
}

// askAboutUnwanted shows the studies that may not be wanted, and returns the studies without those unless the operator consents.
func (r *Resend) askAboutUnwanted(d *delivery, studies []*study, reasons map[*study][]string) (wanted []*study) {
	table := terminal.NewTable(r.Text, "STUDY", "ACCESSION", "DATE", "TO SEND", "WHY THIS ASKS")
	var asked []*study
	for _, s := range studies {
		if len(reasons[s]) == 0 || len(s.isMissing) == 0 {
			wanted = append(wanted, s)
			continue
		}
		asked = append(asked, s)
		table.AddRow(s.id, s.finding.AccessionNumber, verify.FormatDate(s.finding.Date), wording.Count(len(s.isMissing), "image", "images"), strings.Join(reasons[s], "; "))
	}
	if len(asked) == 0 {
		return studies
	}
	isYes, isAnswered := r.askToSend(table, fmt.Sprintf("Send %s to %s (%s)?\nYes sends these images; no leaves them in the list of unsent studies.", wording.Studies(len(asked)), d.server, d.url))
	for _, s := range asked {
		if isYes {
			s.whyHeld = ""
		} else {
			r.countUnconfirmed(s, isAnswered)
		}
	}
	if isYes {
		return studies
	}
	return wanted
}

func (r *Resend) askToSend(details *terminal.Table, question string) (isYes, isAnswered bool) {
	switch {
	case details.Print() != nil:
		return false, false
	case r.SendsWithoutAsking:
		return true, true
	}
	return r.Ask(question)
}
