// Package send uploads the images that a comparison has found missing, through Orthanc's own jobs.
//
// It runs one job at a time, at a low priority and sized for a few seconds, so that new studies never
// wait for long. Before each job, it leaves out the studies that were held or dropped in the meantime.
// While a job runs, it asks the archive for the studies of the previous one, because a job's state can be
// wrong either way. After a failure it halves the size of its jobs, which finds both an invalid image and
// an archive's limit on size.
//
// It stores nothing. The next run continues where this one has stopped, because it compares again.
package send
