package resend

import (
	"slices"

	"orthanc-oauth/internal/app/resend/upload"
)

// This file holds the rule by which an instance counts as delivered: an upload has contained that
// very instance, and the archive has confirmed it. The state of a job proves nothing. Orthanc skips
// instances when a job is resumed or resubmitted, and then reports success.
//
// A proof counts only for a job that was submitted before the upload began, because the instance may
// have been overwritten for a later job. It also counts only for a job with the same HttpHeaders,
// because other headers may select another tenant of the archive.

// proof says that an instance has arrived with certain headers.
type proof struct{ instance, headers string }

// outcomeIn returns what one candidate has made of an instance of the job, if it contained the instance.
func (s *settlement) outcomeIn(uploads *jobUploads, id string) (outcome upload.Outcome, contained bool) {
	if uid, isShared := s.sharedUIDs[id]; isShared && uploads.duplicates[uid] > 0 {
		return upload.OutcomeRefused, true
	}
	// The engine's own job knows its uploads by their BatchHeader, so their count is enough. That also
	// clears a file which the proxy cannot identify.
	if s.job.submission() != nil && uploads.failure == nil && uploads.confirmed >= len(s.job.Instances) {
		return upload.OutcomeStored, true
	}
	if image, found := uploads.images[id]; found {
		return image.outcome, true
	}
	if uid := s.uniqueUIDs[id]; uid != "" {
		outcome, contained = uploads.uncertain[uid]
	}
	return outcome, contained
}

// missingHeaders returns those of the job's possible headers with which an instance has not arrived.
// The instance is delivered if there are none.
func (s *settlement) missingHeaders(id string) (missing []string) {
	if s.deletedAfterUpload && s.instances[id] == nil {
		return nil
	}
	for _, headers := range s.headers {
		proves := func(uploads *jobUploads) bool {
			outcome, _ := s.outcomeIn(uploads, id)
			return outcome.IsConfirmed() && uploads.headers == headers
		}
		if !s.job.proofs[proof{id, headers}] && !s.evidence.some(proves) {
			missing = append(missing, headers)
		}
	}
	return missing
}

func (s *settlement) isDelivered(id string) bool { return len(s.missingHeaders(id)) == 0 }

// outcomeOfUndelivered returns what became of an instance that has not arrived. A refusal counts only
// if the upload is certainly this job's, or has contained the instance.
func (s *settlement) outcomeOfUndelivered(id string) upload.Outcome {
	j, v := s.job, &s.evidence
	best, contained := upload.OutcomeFailed, false
	for _, uploads := range v.candidates {
		if outcome, found := s.outcomeIn(uploads, id); found && !outcome.IsConfirmed() {
			best = max(best, outcome)
			contained = true
		}
	}
	switch uploads := v.only(); {
	case contained:
		return best
	case uploads != nil && uploads.failure != nil && (j.ranToEnd() || uploads.failure.Others != upload.OutcomeRefused):
		return uploads.failure.Others
	case v.matched, j.restored && j.Started:
		return upload.OutcomeUnknown
	}
	return upload.OutcomeFailed
}

// applyProofs passes what the candidates have proved about an instance on to the backlog and to the
// other jobs.
func (s *settlement) applyProofs(id string) {
	for _, uploads := range s.evidence.candidates {
		outcome, _ := s.outcomeIn(uploads, id)
		if !outcome.IsConfirmed() {
			continue
		}
		hash := uploads.to.Hash // The Url may have changed while the job was queued.
		if o := s.job.order; o != nil {
			s.backlog.noteStoredImage(hash, o.Study)
		}
		for _, it := range s.backlog.itemsOf(hash, id) {
			s.backlog.noteStoredImage(hash, it.group.study)
			if h := it.sending.half; h != nil {
				h.stored = true
			}
			if s.clearsItem(uploads, it) {
				s.requests.ledger.Confirm(it.group.studyKey(), id, outcome == upload.OutcomeDuplicate && !it.MayBeStored)
				s.backlog.remove(it)
			}
		}
		for _, other := range s.jobs.sendingLocked(hash, id) {
			if other != s.job && !uploads.beganAt.Before(other.SubmittedAt) {
				other.addProof(proof{id, uploads.headers})
			}
		}
	}
}

// clearsItem reports whether an item is done, given that the uploads have confirmed its instance. If
// the item waits for several sets of headers, it strikes out those of the uploads.
func (s *settlement) clearsItem(uploads *jobUploads, it *item) bool {
	switch {
	case uploads.beganAt.Before(it.wantedAt):
		return false
	case it.isOnlyFor(s.job.id) && uploads == s.job.uploads: // Its headers may not have been known before.
		return true
	case it.group.hold != HoldOwnHeaders:
		return uploads.headers == ""
	}
	it.headers = slices.DeleteFunc(it.awaitedHeaders(), func(headers string) bool {
		return headers == uploads.headers || headers == unseenHeadersOf(s.job) && uploads == s.job.uploads
	})
	return len(it.headers) == 0
}

// isOverwritten reports whether an instance has got another file since its resend job was submitted. The
// job may then have sent the old file, so its proof must not remove the label.
func (s *settlement) isOverwritten(id string) bool {
	b, info := s.job.batch, s.instances[id]
	return b != nil && info != nil && info.FileUUID != b.files[id]
}

// isOnlyFor reports whether an item stands for nothing but the failure of this job.
func (it *item) isOnlyFor(job string) bool { return it.Job == job && !it.ofSeveralJobs }
