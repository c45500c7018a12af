package transfers

import (
	"time"

	"orthanc-oauth/internal/domain/cause"
)

// A person may resubmit a few jobs, but this many empty uploads in this period suggest a script.
const (
	minEmptyUploads   = 5
	emptyUploadPeriod = 10 * time.Minute
)

// hasRepeatedEmptyUploads reports whether uploads without images keep failing.
func (r *failureRing) hasRepeatedEmptyUploads() bool {
	count := 0
	for _, failure := range r.entries {
		if failure.kind == cause.EmptyUpload && time.Since(failure.Time) < emptyUploadPeriod {
			count++
		}
	}
	return count >= minEmptyUploads
}
