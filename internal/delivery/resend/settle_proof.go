package resend

import (
	"maps"

	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/proof"
	"orthanc-oauth/internal/domain/upload"
)

// applyProofs passes what the candidates have proved about an instance on to the backlog and to the
// other jobs.
func (s *settlement) applyProofs(id string) {
	for uploads, outcome := range s.evidence.Confirmations(id) {
		hash := uploads.To().Hash // The Url may have changed while the job was queued.
		confirmed := backlog.Confirmation{
			BeganAt: uploads.BeganAt(), Headers: uploads.Headers(), IsDuplicate: outcome == upload.OutcomeDuplicate,
			Job: s.job.ID(), IsOfJob: uploads == s.job.Uploads(),
		}
		if o := orderOf(s.job); o != nil {
			confirmed.Study = o.Study()
		}
		s.backlog.Confirm(hash, id, confirmed)
		for _, other := range s.jobs.SendingLocked(hash, id) {
			if other != s.job && !uploads.BeganAt().Before(other.SubmittedAt()) {
				other.AddProof(proof.Arrival{Instance: id, Headers: uploads.Headers()})
			}
		}
	}
}

// checkUIDs asks Orthanc about the UIDs on which a proof depends. The caller must not hold the mutex.
func (s *settlement) checkUIDs() error {
	var unique, duplicates map[string]string
	shared := map[string]string{}
	s.rt.WithLock(func() {
		unique = s.evidence.UncertainUIDs()
		duplicates = s.evidence.DuplicateUIDs()
		for id, uid := range duplicates {
			// Deleting the other image from Orthanc does not change which of the two the archive has kept.
			if s.backlog.SharesUID(s.job.To().Hash, id) {
				shared[id] = uid
				delete(duplicates, id)
			}
		}
	})
	ambiguous, err := s.rt.Client.FindSharedUIDs(unique)
	if err != nil {
		return err
	}
	maps.DeleteFunc(unique, func(id, _ string) bool { return ambiguous[id] != "" })
	s.evidence.SetUniqueUIDs(unique)
	found, err := s.rt.Client.FindSharedUIDs(duplicates)
	if err != nil {
		return err
	}
	maps.Copy(shared, found)
	s.evidence.SetSharedUIDs(shared)
	return nil
}
