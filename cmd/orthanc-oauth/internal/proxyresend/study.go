package proxyresend

import (
	"slices"

	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/delivery/proxylist"
)

// study is an entry that is being resent, or a further study of a failed job.
type study struct {
	*entry
	delivery *delivery
	id       string           // This is Orthanc's ID.
	latest   proxylist.Record // It is the zero value while the list has no entry.
	finding  *verify.Finding

	images    map[string]verify.Image // These are all images that Orthanc has, by their IDs.
	isMissing map[string]bool         // It has the result of the last comparison.

	// The first comparison sets these fields.
	queryErr    error           // It says why the archive cannot be asked for the study.
	isInArchive map[string]bool // The archive lists these images, although their uploads have failed.
	isKept      map[string]bool // These are those of them that are not sent again.

	// whyHeld, if it is set, says why the study must be held unless the operator consents.
	whyHeld string

	wasSent    bool
	isTakenOut bool // Somebody else has removed the entry during the resend.
	hasArrived bool // Nothing is left to send.
}

func keyOf(i verify.Image) proxylist.ImageKey { return proxylist.KeyOf(i.SeriesUID(), i.UID()) }

// isListed reports whether the list had the study when the resend began.
func (s *study) isListed() bool { return s.record.Uploads > 0 }

// wasInJob implements verify.Choice.WasInJob.
func (s *study) wasInJob(i verify.Image) bool {
	return s.record.Images.Has(keyOf(i)) || s.delivery.jobImages[s.id][i.ID]
}

// sortImages returns the images that a job had or may have had, and those whose upload is known to have failed.
func (s *study) sortImages(all []verify.Image) (others, failed []verify.Image) {
	s.images = map[string]verify.Image{}
	wasRepeated := !s.isListed() && s.delivery.seen[s.id].Confirmed >= len(all)
	isWhole := s.delivery.isWhole(s.record)
	for _, image := range all {
		s.images[image.ID] = image
		switch {
		case s.isKept[image.ID], s.isTakenOut:
		case s.latest.Images.Has(keyOf(image)):
			failed = append(failed, image)
		case s.record.Images.Has(keyOf(image)), s.latest.Confirmed.Has(keyOf(image)), wasRepeated:
		case isWhole, s.delivery.jobImages[s.id][image.ID]:
			others = append(others, image)
		}
	}
	return others, failed
}

// selectForSurvey implements verify.Choice.Select for the comparison on which the operator decides.
func (s *study) selectForSurvey(all []verify.Image) (unlessListed, anyway []verify.Image) {
	others, failed := s.sortImages(all)
	if s.queryErr != nil {
		return nil, slices.Concat(others, failed)
	}
	return slices.Concat(others, failed), nil
}

// selectForSending implements verify.Choice.Select after the decision. The failed images come last, because the list
// takes an upload that has all of them for a repetition of their job, and would forget the study too early.
func (s *study) selectForSending(all []verify.Image) (unlessListed, anyway []verify.Image) {
	others, failed := s.sortImages(all)
	if s.queryErr != nil {
		return nil, slices.Concat(others, failed)
	}
	return others, failed
}

// noteMissing implements verify.Choice.OnCompared.
func (s *study) noteMissing(missing []verify.Image) {
	s.isMissing = map[string]bool{}
	for _, image := range missing {
		s.isMissing[image.ID] = true
	}
}

// keysOf returns the keys of those images of the study that pass a test.
func (s *study) keysOf(test func(imageID string) bool) (keys []proxylist.ImageKey) {
	for id, image := range s.images {
		if test(id) {
			keys = append(keys, keyOf(image))
		}
	}
	return keys
}

// update takes the present record of the entry, and removes the images from the finding that need no further job.
func (s *study) update(latest proxylist.Record) {
	before := s.latest
	s.latest = latest
	delivered := s.keysOf(s.delivery.isDelivered)
	s.wasSent = len(delivered) > 0
	if before.Uploads > 0 && latest.Uploads == 0 { // The resend's own upload removes an entry only if it has all of its images.
		s.isTakenOut = s.isTakenOut || before.Images.Len() == 0 || before.Images.Without(delivered).Len() > 0
	}
	s.finding.RemoveArrived(func(i verify.Image) bool {
		// A job that was paused and resumed succeeds although its upload has failed.
		isUnsent := latest.Images.Has(keyOf(i))
		hasFailed := isUnsent && latest.Uploads > before.Uploads
		isDelivered := s.delivery.isDelivered(i.ID) && !hasFailed
		return s.isTakenOut || isDelivered || latest.Confirmed.Has(keyOf(i)) || before.Images.Has(keyOf(i)) && !isUnsent
	})
}

// countDeleted counts the listed images that Orthanc does not have.
func (s *study) countDeleted() int {
	return s.latest.Images.Without(s.keysOf(func(string) bool { return true })).Len()
}

// hasUnlistedImages reports whether images are missing of which neither the list nor a job says that they were to be sent.
func (s *study) hasUnlistedImages() bool {
	return len(s.keysOf(func(id string) bool { return s.isMissing[id] && !s.wasInJob(s.images[id]) })) > 0
}

// hasOnlyFailedImages reports whether the upload of each missing image is known to have failed.
func (s *study) hasOnlyFailedImages() bool {
	return len(s.keysOf(func(id string) bool { return s.isMissing[id] && !s.record.Images.Has(keyOf(s.images[id])) })) == 0
}

func (s *study) hasFailedAgain() bool {
	return s.latest.Uploads > 0 && (s.latest.Uploads != s.record.Uploads || !s.latest.Since.Equal(s.record.Since))
}

// isFailureCovered reports whether the resend has delivered all that has failed since it began.
func (s *study) isFailureCovered() bool {
	left := s.latest.Images.Without(s.keysOf(func(id string) bool { return s.delivery.isDelivered(id) || s.isKept[id] }))
	isAllKnown := s.delivery.isWhole(s.record) || !s.delivery.hasOthersUploads(s.record, s.latest)
	return s.finding.State == verify.Listed && left.Len() == 0 && isAllKnown
}
