package transfers

import "time"

// CauseEmptyUpload is the cause of an upload without images, which Orthanc sends for a resubmitted job.
const CauseEmptyUpload = "the upload contained no images, so the archive stored nothing"

// A person may resubmit a few jobs, but this many empty uploads in this period suggest a script.
const (
	minEmptyUploads   = 5
	emptyUploadPeriod = 10 * time.Minute
)

// hasRepeatedEmptyUploads reports whether uploads without images keep failing.
func (r *failureRing) hasRepeatedEmptyUploads() bool {
	count := 0
	for _, failure := range r.entries {
		if failure.Cause == CauseEmptyUpload && time.Since(failure.Time) < emptyUploadPeriod {
			count++
		}
	}
	return count >= minEmptyUploads
}
