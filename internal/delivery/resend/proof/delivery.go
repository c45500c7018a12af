package proof

import (
	"iter"

	"orthanc-oauth/internal/domain/upload"
)

// This file holds the rule by which an instance counts as delivered: an upload has contained that
// very instance, and the archive has confirmed it. The state of a job proves nothing. Orthanc skips
// instances when a job is resumed or resubmitted, and then reports success.
//
// A proof counts only for a job that was submitted before the upload began, because the instance may
// have been overwritten for a later job. It also counts only for a job with the same HttpHeaders,
// because other headers may select another tenant of the archive.

// Arrival says that an instance has arrived with certain headers.
type Arrival struct{ Instance, Headers string }

// outcomeIn returns what one candidate has made of an instance of the job, if it contained the instance.
func (v *Evidence) outcomeIn(uploads *Uploads, id string) (outcome upload.Outcome, contained bool) {
	if uid, isShared := v.sharedUIDs[id]; isShared && uploads.duplicates[uid] > 0 {
		return upload.OutcomeRefused, true
	}
	// The engine's own job knows its uploads by their BatchHeader, so their count is enough. That also
	// clears a file which the proxy cannot identify.
	if v.job.IsSubmitted && uploads.failure == nil && uploads.confirmed >= len(v.job.Instances) {
		return upload.OutcomeStored, true
	}
	if image, found := uploads.images[id]; found {
		return image.outcome, true
	}
	if uid := v.uniqueUIDs[id]; uid != "" {
		outcome, contained = uploads.uncertain[uid]
	}
	return outcome, contained
}

// MissingHeaders returns those of the job's possible headers with which an instance has not arrived.
// The instance is delivered if there are none.
func (v *Evidence) MissingHeaders(id string) (missing []string) {
	if _, exists := v.uids[id]; v.deletedAfterUpload && !exists {
		return nil
	}
	for _, headers := range v.headers {
		proves := func(uploads *Uploads) bool {
			outcome, _ := v.outcomeIn(uploads, id)
			return outcome.IsConfirmed() && uploads.headers == headers
		}
		if !v.job.Proofs[Arrival{id, headers}] && !v.some(proves) {
			missing = append(missing, headers)
		}
	}
	return missing
}

// IsDelivered reports whether an instance has arrived with all headers that the job may have had.
func (v *Evidence) IsDelivered(id string) bool { return len(v.MissingHeaders(id)) == 0 }

// OutcomeOfUndelivered returns what became of an instance that has not arrived. A refusal counts only
// if the upload is certainly this job's, or has contained the instance.
func (v *Evidence) OutcomeOfUndelivered(id string) upload.Outcome {
	j := v.job
	best, contained := upload.OutcomeFailed, false
	for _, uploads := range v.candidates {
		if outcome, found := v.outcomeIn(uploads, id); found && !outcome.IsConfirmed() {
			best = max(best, outcome)
			contained = true
		}
	}
	switch uploads := v.Only(); {
	case contained:
		return best
	case uploads != nil && uploads.failure != nil && (j.ranToEnd() || uploads.failure.Others != upload.OutcomeRefused):
		return uploads.failure.Others
	case v.matched, j.Restored && j.Started:
		return upload.OutcomeUnknown
	}
	return upload.OutcomeFailed
}

// Confirmations yields the candidates in which the archive has confirmed an instance.
func (v *Evidence) Confirmations(id string) iter.Seq2[*Uploads, upload.Outcome] {
	return func(yield func(*Uploads, upload.Outcome) bool) {
		for _, uploads := range v.candidates {
			if outcome, _ := v.outcomeIn(uploads, id); outcome.IsConfirmed() && !yield(uploads, outcome) {
				return
			}
		}
	}
}
