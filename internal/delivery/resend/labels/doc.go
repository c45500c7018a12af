// Package labels owns what the database shows of the backlog to users and to other Orthancs. Sync keeps the backlog and
// the labels in agreement, and passes lost studies on at a stop. Leases keeps two Orthancs from sending the same study,
// for the time that orthanc.LeaseDuration sets.
//
// A label on an instance means that it is unsent. Studies carry the same labels, because Orthanc Explorer 2 shows only
// those. Users can edit them with a click, so they are only hints at where to look. They are compared with the backlog
// instead of being recorded, which also repairs them after a crash or a rollback.
//
// The package calls Orthanc, and locks the engine's mutex itself, except in methods whose names end in Locked. It
// never submits a job, and leaves it to package backlog what a finding means for an instance.
package labels
