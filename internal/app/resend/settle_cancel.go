package resend

// applyCancel drops what a cancelled job has put into the backlog or was resending. The results
// of other jobs for the same instances stay.
func (s *settlement) applyCancel() {
	j := s.job
	var resent *group
	for _, id := range j.Instances {
		for _, it := range s.backlog.itemsOf(j.To.Hash, id) {
			// An item outside the batch has failed again after the batch's own item had gone.
			if j.Resend && it.group.hold == notHeld && it.sending.batch == j.batch {
				resent = it.group
				s.backlog.remove(it)
			} else if it.isOnlyFor(j.id) {
				s.backlog.remove(it)
			}
		}
	}
	if resent == nil {
		return
	}
	s.log.Info("a resend job was cancelled, so its images are removed from the list of unsent studies", "server", j.To.Server, "job", j.id)
	s.holdRestOfStudy(resent.studyKey())
}

// cancelledStudy returns the study of one of the engine's jobs that a user has cancelled. The engine itself
// cancels only jobs that have no waiting images left.
func (s *settlement) cancelledStudy() (study studyKey, isCancelled bool) {
	j := s.job
	switch {
	case !j.Cancelled || !j.isOwn():
		return studyKey{}, false
	case j.order != nil:
		return j.order.studyKey(), !j.order.isDropped
	}
	for _, id := range j.Instances {
		if it := s.backlog.findWaiting(j.To.Hash, id); it != nil && it.sending.batch == j.batch {
			return it.group.studyKey(), true
		}
	}
	return studyKey{}, false
}

// holdRestOfStudy holds the other due images of a study, after one of its jobs was cancelled. An upload that
// has begun may still deliver some of them.
func (s *settlement) holdRestOfStudy(key studyKey) {
	s.orders.cancelStudy(key)
	g := s.backlog.groups[groupKey{key.Destination, notHeld, key.ID}]
	if g == nil {
		return
	}
	var rest []*item
	for _, it := range g.items {
		b := it.sending.batch
		if hasOwnCancel := b != nil && b != s.job.batch && b.job.isBeingCancelled(); !hasOwnCancel {
			rest = append(rest, it)
		}
	}
	if len(rest) > 0 {
		s.logHeld(s.backlog.move(rest, s.job.To, HoldCancelled, causeCancelled)[0].group)
	}
}
