package proxyresend

import (
	"context"
	"slices"
	"sync"

	"orthanc-oauth/internal/delivery/proxylist"
	"orthanc-oauth/internal/delivery/resend"
)

// delivery is what one resend knows about one of the instance's servers.
type delivery struct {
	server string // This is the instance's name for the server.
	url    string // The server had this Url when the resend began.
	// studies has the studies that the resend has taken up, by Orthanc's ID.
	studies map[string]*study
	script  *scriptRecorder

	// findJobs sets these fields.
	jobImages      map[string]map[string]bool // It has the IDs of the images that the failed jobs name, by their study.
	jobsOf         map[string][]*job          // These are the same jobs, by study.
	hasJob         map[uploadKey]bool
	uncheckedEntry *entry                         // This is the selected unchecked entry for the present Url, or nil.
	seen           map[string]proxylist.SeenStudy // It has the studies of that entry, by Orthanc's ID.
	deleted        int                            // It counts the images of that entry's jobs that Orthanc no longer has.

	mu         sync.Mutex      // Jobs run beside the checks of other studies.
	arrived    map[string]bool // A job of the resend has delivered the images with these IDs.
	failedJobs []*job          // These are the resend's own.
}

func (s *site) newDelivery(ctx context.Context, server string) (*delivery, error) {
	url, err := s.archiveURL(ctx, server)
	return &delivery{
		server: server, url: url, studies: map[string]*study{}, arrived: map[string]bool{},
		jobImages: map[string]map[string]bool{}, jobsOf: map[string][]*job{}, hasJob: map[uploadKey]bool{},
	}, err
}

// isFor reports whether an entry was meant for the server's present Url.
func (d *delivery) isFor(e *entry) bool {
	return resend.Server{Name: d.server, URL: d.url}.Hash() == e.record.To.Hash
}

// noteJob takes the result of one of the resend's own jobs.
func (d *delivery) noteJob(j *job) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if j.hasFailed {
		d.failedJobs = append(d.failedJobs, j)
		return
	}
	for _, id := range j.imageIDs {
		d.arrived[id] = true
	}
}

func (d *delivery) isDelivered(imageID string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.arrived[imageID]
}

// knowsJobsOf reports whether a failed job in Orthanc says what each partly read upload of a record was to send.
func (d *delivery) knowsJobsOf(r proxylist.Record) bool {
	return !slices.ContainsFunc(r.PartialUploads, func(u proxylist.PartialUpload) bool { return !d.hasJob[keyOfUpload(u)] })
}

// isWhole reports whether nothing says which images of a record's study its jobs had.
func (d *delivery) isWhole(r proxylist.Record) bool { return r.IsIncomplete && !d.knowsJobsOf(r) }

// hasOthersUploads reports whether a record has gained a partly read upload that was not one of the resend's own.
func (d *delivery) hasOthersUploads(before, latest proxylist.Record) bool {
	isOld := map[uploadKey]bool{}
	for _, u := range before.PartialUploads {
		isOld[keyOfUpload(u)] = true
	}
	added := slices.DeleteFunc(slices.Clone(latest.PartialUploads), func(u proxylist.PartialUpload) bool { return isOld[keyOfUpload(u)] })
	uids := map[string]proxylist.Hash{}
	for _, s := range d.studies {
		for id, image := range s.images {
			uids[id] = proxylist.HashOf(image.UID())
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	own := matchJobs(added, d.failedJobs, func(j *job, u proxylist.PartialUpload) bool {
		return slices.ContainsFunc(j.imageIDs, func(id string) bool { return uids[id] == u.Image })
	})
	return len(own) < len(added)
}
