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
	s.holdRestOfStudy(resent)
}

// holdRestOfStudy holds the items of a group that no job is sending, after one of its jobs was cancelled.
func (s *settlement) holdRestOfStudy(g *group) {
	var rest []*item
	for _, it := range g.items {
		if it.sending.batch == nil {
			s.progress.countFailed(it)
			rest = append(rest, it)
		}
	}
	if len(rest) > 0 {
		s.logHeld(s.backlog.move(rest, s.job.To, HoldCancelled, causeCancelled)[0].group)
	}
}
