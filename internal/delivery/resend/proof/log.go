package proof

import (
	"maps"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/util/seqs"
)

const (
	// uploadRetention is how long uploads are kept that belong to no open job.
	uploadRetention = 10 * time.Minute
	// maxRetainedImages bounds the memory for those uploads to about 30 MB.
	maxRetainedImages = 250_000
)

// Log remembers the uploads that the proxy has reported, until their jobs are settled.
type Log struct {
	byBoundary map[string]*Uploads
	// byFirstImage holds the same uploads by their certainFirstImage. In an outage, thousands of jobs
	// can wait to be settled, and each must find its uploads without reading those of the others.
	byFirstImage map[string]map[*Uploads]bool
}

// NewLog returns an empty log.
func NewLog() *Log {
	return &Log{byBoundary: map[string]*Uploads{}, byFirstImage: map[string]map[*Uploads]bool{}}
}

// Begin records the beginning of an upload.
func (l *Log) Begin(to archives.Destination, request upload.Request, archiveStoredAt time.Time) *Uploads {
	uploads := l.byBoundary[request.Boundary]
	if uploads == nil {
		uploads = &Uploads{
			to:         to,
			boundary:   request.Boundary,
			first:      request.First,
			headers:    request.Headers,
			beganAt:    time.Now(),
			images:     map[string]sentImage{},
			uncertain:  map[string]upload.Outcome{},
			duplicates: map[string]int{},
		}
		l.add(uploads)
	}
	uploads.count++
	uploads.active++
	uploads.archiveStoredAt = archiveStoredAt
	return uploads
}

func (l *Log) add(uploads *Uploads) {
	first := uploads.certainFirstImage()
	if l.byFirstImage[first] == nil {
		l.byFirstImage[first] = map[*Uploads]bool{}
	}
	l.byFirstImage[first][uploads] = true
	l.byBoundary[uploads.boundary] = uploads
}

// Remove forgets the uploads of a job, which may have been forgotten before.
func (l *Log) Remove(uploads *Uploads) {
	if uploads = l.byBoundary[uploads.boundary]; uploads == nil {
		return
	}
	first := uploads.certainFirstImage()
	delete(l.byBoundary, uploads.boundary)
	delete(l.byFirstImage[first], uploads)
	if len(l.byFirstImage[first]) == 0 {
		delete(l.byFirstImage, first)
	}
}

// possiblyOf returns the uploads that may have begun with one of a job's instances. If the
// instances are not known, that is all uploads.
func (l *Log) possiblyOf(j *Job) []*Uploads {
	if !j.isIdentified() {
		return slices.Collect(maps.Values(l.byBoundary))
	}
	found := slices.Collect(maps.Keys(l.byFirstImage[""]))
	for _, id := range j.Instances {
		found = slices.AppendSeq(found, maps.Keys(l.byFirstImage[id]))
	}
	return found
}

// GuessFailure attributes the oldest failed upload that a job may have made, and that no other job accounts for, to
// that job. It returns nil if there is none. Unlike Gather, it does not need to know when the job has really ended.
// HasJob is as for Gather.
func (l *Log) GuessFailure(j *Job, hasJob func(hash, instance string) bool) *Uploads {
	var oldest *Uploads
	for _, uploads := range l.possiblyOf(j) {
		switch {
		case uploads.active > 0, !uploads.lastFailed, uploads.claimed, uploads.guessed:
		case !j.wasOpenAt(uploads.beganAt), !j.MayHaveMade(uploads):
		case !j.isIdentified() && hasJob(uploads.to.Hash, uploads.first.ID):
		case oldest == nil || uploads.beganAt.Before(oldest.beganAt):
			oldest = uploads
		}
	}
	if oldest != nil {
		oldest.guessed = true
	}
	return oldest
}

// Prune forgets old uploads, except those that the started jobs may have made.
func (l *Log) Prune(started []*Job) {
	startedByInstance := map[string][]*Job{}
	for _, j := range started {
		for _, id := range j.Instances {
			startedByInstance[id] = append(startedByInstance[id], j)
		}
	}
	var unneeded []*Uploads
	for _, uploads := range l.byBoundary {
		candidates := started
		if first := uploads.certainFirstImage(); first != "" && !uploads.claimed {
			candidates = startedByInstance[first]
		}
		needs := func(j *Job) bool {
			beganDuringPause := j.Paused && uploads.beganAt.After(j.PausedAt)
			return !beganDuringPause && j.MayHaveMade(uploads)
		}
		if uploads.active == 0 && !slices.ContainsFunc(candidates, needs) {
			unneeded = append(unneeded, uploads)
		}
	}
	slices.SortFunc(unneeded, func(a, b *Uploads) int { return b.endedAt.Compare(a.endedAt) })
	retained := 0
	for _, uploads := range unneeded {
		age := time.Since(uploads.endedAt)
		retained += 1 + len(uploads.images)
		exceedsMemory := retained > maxRetainedImages && age > time.Minute
		if age > uploadRetention || exceedsMemory {
			l.Remove(uploads)
		}
	}
}

// CancelUploadOf tells the proxy not to repeat the upload of a job, if it is clear which upload that is.
func (l *Log) CancelUploadOf(j *Job) {
	matching := seqs.Select(maps.Values(l.byBoundary), func(uploads *Uploads) bool { return uploads.active > 0 && j.MayHaveMade(uploads) })
	if len(matching) == 1 {
		matching[0].cancel()
	}
}
