// Package send uploads the images that a comparison has found missing, through Orthanc's own jobs.
//
// It runs one round of jobs at a time, at a low priority, on at most half of Orthanc's workers and sized for a few
// seconds, so that new studies never wait for long. Before each round, it reads the studies again, and leaves out
// those that must no longer be sent.
// While a job runs, it asks the archive for the studies of the previous one, because a job's state can be
// wrong either way. After a failure it halves the size of its jobs, which finds both an invalid image and
// an archive's limit on size. If the failure may be an outage, it also pauses.
//
// It stores nothing. The next run continues where this one has stopped, because it compares again.
package send
