package proof

import "slices"

// The proxy cannot derive the id of every image with certainty. This file finds a proof for the others.

// UncertainUIDs returns the UIDs of the instances that the proxy could not identify with certainty, by Orthanc's id.
func (v *Evidence) UncertainUIDs() map[string]string {
	wanted := map[string]string{}
	for id, uid := range v.uids {
		hasID := func(uploads *Uploads) bool { _, found := uploads.images[id]; return found }
		hasUID := func(uploads *Uploads) bool { _, found := uploads.uncertain[uid]; return found }
		if v.some(hasUID) && !v.some(hasID) {
			wanted[id] = uid
		}
	}
	return wanted
}

// SetUniqueUIDs takes those of the UncertainUIDs that no other instance in Orthanc has. They stand in for the ids.
func (v *Evidence) SetUniqueUIDs(uids map[string]string) { v.uniqueUIDs = uids }

// CountDeletedInstances deals with a script that deletes instances as soon as their job has succeeded,
// so that their UIDs can no longer be looked up. They count as delivered if the archive has confirmed
// an upload of as many uncertain images. Each upload counts for one job only, so a wrong guess can
// move the report of a loss to another job, but cannot suppress it.
func (v *Evidence) CountDeletedInstances(l *Log) {
	j := v.job
	if !j.Succeeded || j.IsOwn || len(v.uids) == len(j.Instances) {
		return
	}
	instances := j.instanceSet()
	fits := func(uploads *Uploads) bool {
		isWhole := uploads.count == 1 && uploads.confirmed >= len(instances) && len(uploads.images) == len(instances)
		mayBeOwn := uploads.to.Server == j.To.Server && j.wasOpenAt(uploads.beganAt) && uploads.hasOnly(instances)
		return isWhole && mayBeOwn && len(uploads.uncertain) > 0
	}
	// If another job has guessed this job's upload, that job's own upload is still free and counts instead.
	isTaken := v.some(func(uploads *Uploads) bool { return uploads.guessed && fits(uploads) })
	candidates := v.candidates
	if !v.matched || isTaken {
		candidates = l.possiblyOf(j)
	}
	candidates = slices.DeleteFunc(slices.Clone(candidates), func(uploads *Uploads) bool {
		return uploads.claimed || uploads.guessed || !fits(uploads)
	})
	if len(candidates) > 0 {
		slices.MinFunc(candidates, func(a, b *Uploads) int { return a.beganAt.Compare(b.beganAt) }).guessed = true
		v.deletedAfterUpload = true
	}
}
