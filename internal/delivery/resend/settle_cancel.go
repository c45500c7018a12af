package resend

import (
	"cmp"
	"slices"

	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/jobs"
)

// applyCancel drops what a cancelled job has put into the backlog or was resending. The results
// of other jobs for the same instances stay.
func (s *settlement) applyCancel() {
	j := s.job
	s.sender.holdRestOfStudyLocked(j)
	hasDropped := false
	for _, id := range j.Instances() {
		if s.backlog.RemoveCancelled(j.To().Hash, id, j.ID(), j.IsResend(), contentOf(j)) {
			hasDropped = true
		}
	}
	if hasDropped {
		s.rt.Log.Info("a resend job was cancelled, so its images are removed from the list of unsent studies", "server", j.To().Server, "job", j.ID())
	}
}

// holdCancelledStudiesLocked acts on the cancels that Orthanc has accepted. Their jobs end only after their
// uploads, which can take minutes, and Orthanc may stop before that.
func (s *sender) holdCancelledStudiesLocked() {
	for own := range s.allSubmissionsLocked() {
		if own.Job().IsCancelCertain(s.rt.IsStoppingLocked()) {
			s.holdRestOfStudyLocked(own.Job())
		}
	}
}

// holdRestOfStudyLocked holds the other due images of a study, after a user has cancelled one of the engine's
// jobs for it. An upload that has begun may still deliver some of them.
func (s *sender) holdRestOfStudyLocked(j *jobs.Job) {
	key, isWanted := s.wantedStudyLocked(j)
	if !isWanted || !j.MarkRestHeld() {
		return
	}
	s.orders.CancelStudy(key, causeCancelled)
	if s.rt.CapabilitiesLocked().UsesLeases() {
		s.newlyHeld = append(s.newlyHeld, key)
	}
	s.backlog.HoldRest(j.To(), key.ID, causeCancelled, func(instance string) bool {
		return slices.ContainsFunc(s.jobs.SendingLocked(key.Destination, instance), isCancelledResend)
	})
}

// holdImagesListedByOthers completes holdRestOfStudyLocked with the waiting images that other Orthancs have listed
// since the last refresh. It tries only once, because a later attempt could undo an operator's resend.
func (s *sender) holdImagesListedByOthers() (err error) {
	var studies []studyKey
	s.rt.WithLock(func() {
		studies = s.newlyHeld
		s.newlyHeld = nil
	})
	for _, key := range studies {
		waiting := backlog.Key{Hash: key.Destination, Study: key.ID}
		refs, importErr := s.labels.ImportLabelsOfGroup(waiting)
		err = cmp.Or(err, importErr)
		s.rt.WithLock(func() { s.backlog.HoldImported(refs, causeCancelled) })
	}
	return err
}

func isCancelledResend(j *jobs.Job) bool { return j.IsResend() && j.IsBeingCancelled() }

// wantedStudyLocked returns the study of one of the engine's jobs, unless none of its images is wanted any
// longer. The engine cancels such a job itself.
func (s *sender) wantedStudyLocked(j *jobs.Job) (study studyKey, isWanted bool) {
	if orderOf(j) != nil {
		return orderOf(j).StudyKey(), !isUnneeded(j)
	}
	if j.IsResend() {
		return s.backlog.FindStudy(j.To().Hash, j.Instances(), contentOf(j))
	}
	return studyKey{}, false
}
