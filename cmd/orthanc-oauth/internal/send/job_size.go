package send

import (
	"cmp"
	"time"
)

const (
	// jobTime is about how long a job should take, and so how long a new study or Ctrl-C waits for it.
	jobTime = 5 * time.Second
	// jobGrid is the interval at which Orthanc notices that an upload has ended. On average, a job
	// therefore takes half of it longer than its upload.
	jobGrid = 500 * time.Millisecond
	// maxJobImages exists because the DICOMweb plugin rewrites a job's whole list after each image.
	maxJobImages = 1000
	maxJobWeight = 512 << 20
	// imageWeight is added to the size of each image, because Orthanc and the archive need time for an
	// image however small it is.
	imageWeight = 64 << 10
	// smallJobWeight is so little that the time of such a job is mostly the archive's latency.
	smallJobWeight = 1 << 20
	// steadyJobs is how many jobs must succeed after a failure before the size grows again.
	steadyJobs = 8
)

// weight estimates the work for a number of images with a total size, in bytes.
func weight(images int, size int64) int64 { return int64(images)*imageWeight + size }

// uploadTime estimates how much of a job's time its upload has taken.
func uploadTime(took time.Duration) time.Duration { return max(took, jobGrid) - jobGrid/2 }

// jobSize decides how much the next round gets. The zero value starts with a single image.
type jobSize struct {
	// limit is the weight that a job may exceed only with its first image.
	limit int64
	// latency is the shortest time of a small job. Jobs get at least twice that time, or they would
	// shrink to single images with an archive that is slow for every request.
	latency time.Duration
	// steadyLeft counts the successes that must follow before the limit may grow.
	steadyLeft int
	// mayHaveLimit says that a job has failed for an unknown reason, which may be its size.
	mayHaveLimit bool
}

func (s *jobSize) recordSuccess(jobWeight int64, took time.Duration) {
	took = uploadTime(took)
	if jobWeight <= smallJobWeight {
		s.latency = min(took, cmp.Or(s.latency, took))
	}
	inTime := int64(float64(jobWeight) * max(jobTime, 2*s.latency).Seconds() / took.Seconds())
	largest := 20 * jobWeight
	switch {
	case s.steadyLeft > 0:
		s.steadyLeft--
		largest = 0
	case s.mayHaveLimit:
		largest = 2 * jobWeight
	}
	s.limit = min(inTime, max(s.limit, largest))
}

// recordFailure is for a job with several images, of which the archive still lacks unlistedWeight. The
// next job gets no other images than those, so that it is closer to the cause.
func (s *jobSize) recordFailure(jobWeight, unlistedWeight int64) {
	s.limit = min(jobWeight/2, unlistedWeight)
	s.steadyLeft = steadyJobs
	s.mayHaveLimit = true
}

// recordFailedImage is for an image that has failed alone, which explains the failures before it. The
// next job also gets a single image, because the archive may now reject everything.
func (s *jobSize) recordFailedImage() {
	s.limit = 0
	s.steadyLeft = 0
	s.mayHaveLimit = false
}
