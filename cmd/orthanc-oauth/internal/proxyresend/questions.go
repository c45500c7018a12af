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
	"orthanc-oauth/internal/app/resend"
)

// This file decides which images of the entries are sent, and asks the operator where that is not clear.

// decide compares the studies with the archive, and returns those that may be sent or cleared.
func (r *Resend) decide(ctx context.Context, d *delivery, to route, studies []*study) ([]*study, error) {
	comparison, err := r.survey(ctx, to.name, studies)
	if err != nil {
		return nil, err
	}
	reasons := map[*study][]string{}
	for _, s := range studies {
		if len(s.images) == 0 || len(s.finding.DroppedImageIDs) > 0 {
			continue
		}
		hasOtherPatient, err := comparison.HasOtherPatient(ctx, s.finding)
		if err != nil {
			return nil, fmt.Errorf("cannot search for a study in Orthanc: %w", err)
		}
		r.findImagesInArchive(s, to.name, hasOtherPatient)
		reasons[s] = r.reasonsToAsk(s, hasOtherPatient)
		if err := r.listJobStudy(ctx, s); err != nil {
			return nil, err
		}
	}
	studies = r.askAboutImagesInArchive(d, studies)
	return r.askAboutUnwanted(d, studies, reasons), ctx.Err()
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
	isDelivered := r.history.deliveredSince(name, s.record.FailedAt)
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
			terminal.Pluralize(s.countUndecided(), "image"), terminal.Pluralize(len(s.isMissing), "image"))
	}
	table.AddNote("The uploads of these studies have failed, but the archive has images with the same UIDs. " +
		"Those have probably arrived before the failure, or in another way. Send them again only if they were changed in Orthanc. " +
		"The missing images can be sent without them, and the study then leaves the list.")
	isYes, isAnswered := r.askToSend(table, fmt.Sprintf("Send a second copy of the images that are already in %s (%s)?", d.server, d.url))
	if !isAnswered {
		r.unsent[reasonUnanswered] += len(undecided)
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
	if s.hasUnlistedImages() {
		reasons = append(reasons, "its job may have had only a part of these")
	}
	if s.queryErr != nil && (!s.hasOnlyFailedImages() || errors.Is(s.queryErr, verify.ErrOtherUIDs)) {
		reasons = append(reasons, "the archive may have some of these, but cannot be asked ("+s.queryErr.Error()+")")
	}
	if r.history.mayHideCancel(s.record) && s.isListed() && !r.isDecided() {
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
	for _, s := range studies {
		if len(reasons[s]) == 0 || len(s.isMissing) == 0 {
			wanted = append(wanted, s)
			continue
		}
		table.AddRow(s.id, s.finding.AccessionNumber, verify.FormatDate(s.finding.Date), terminal.Pluralize(len(s.isMissing), "image"), strings.Join(reasons[s], "; "))
	}
	count := len(studies) - len(wanted)
	if count == 0 {
		return studies
	}
	switch isYes, isAnswered := r.askToSend(table, fmt.Sprintf("Send %s to %s (%s)?", verify.CountStudies(count), d.server, d.url)); {
	case isYes:
		return studies
	case isAnswered:
		r.unsent[reasonDeclined] += count
	default:
		r.unsent[reasonUnanswered] += count
	}
	return wanted
}

func (r *Resend) askToSend(details *terminal.Table, question string) (isYes, isAnswered bool) {
	switch {
	case details.Print(nil) != nil:
		return false, false
	case r.SendsWithoutAsking:
		return true, true
	}
	return r.Ask(question)
}
