// Package jobs owns Orthanc's STOW jobs, from their submission until they are settled. The Tracker reads them from
// Orthanc, and the Table holds them and stores them in the journal.
//
// The caller holds the engine's mutex for the methods of Job and Submission and for those whose names end in Locked.
// The others lock it themselves. The worker may also read a job that has ended without the mutex, because no other
// goroutine changes its description.
//
// The package never submits or settles a job, and knows nothing of the backlog or of orders.
package jobs
