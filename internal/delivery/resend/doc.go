// Package resend makes sure that every instance which Orthanc was asked to upload either arrives
// at its archive or is reported to the operator.
//
// A STOW job says which instances were meant for which server, and the proxy reports which of them the archive has
// confirmed. When the job ends, the difference enters the backlog, in one of three states:
//
//	waiting  The instances can be sent again, automatically or on request.
//	held     Sending might be wrong, so they are sent only if a person asks for it.
//	lost     Orthanc no longer has the instances.
//
// # Packages
//
// Each kind of data has one package that owns it, and changes only through that package's methods. An arrow
// means "imports", and only the main ones are drawn.
//
//	   +--------- resend ---------+
//	   v                          v
//	orders       +-------------labels
//	   v         v                v
//	 jobs --> runloop          backlog
//	   v                          v
//	 proof ------------------> archives
//
// They own this data:
//
//	orders    the due images of Forward that are not in the backlog
//	jobs      Orthanc's jobs, until they are settled
//	proof     the uploads, and what they have delivered
//	labels    the labels and leases in the database, and the lost studies that a stopping Orthanc hands over
//	backlog   the unsent instances, their holds, and which of them are being resent
//	archives  the configured servers, and the schedule and the outage of each
//	runloop   the mutex, the worker's rounds and the writing of the journal
//
// Only this package knows both the jobs and the backlog, so it has the steps that span them:
//
//	settler       judges the result of a job, and enters it into the backlog
//	sender        submits resend jobs, and withholds the uploads that are no longer wanted
//	orderRunner   submits the jobs of orders, or lists their images while the archive is down
//	dispatcher    starts the orders and resends that package schedule chooses
//	requestWatch  tells package progress where the images of a requested resend are
//	dropRecorder  enters dropped images into the metadata of their studies
//	restorer      reads what earlier processes have stored
//
// Below them all, package domain/orthanc wraps Orthanc's API, journal stores records in its database, and upload has the
// types that the proxy reports. Packages schedule, progress and labelsearch only decide, and call nothing.
//
// # Where to make a change
//
//	a reason to hold a study       backlog defines it (Hold). If it follows from a job, this package picks it
//	                               (settlement.holdFor). aliases.go passes it on to package admin, which has the
//	                               advice for each.
//	a response of an archive       internal/datapath/transfers classifies a status (Response.Explain) or a failure reason
//	                               (ReasonIsAboutInstance). Package proxy turns that into an upload.Result.
//	what counts as delivered       proof
//	when to retry, and job sizes   schedule
//	how long a lease lasts         orthanc (LeaseDuration), because package forward has leases too
//	when a lease is taken          labels
//	what an operator's action does backlog (Request, Drop), and this package for orders and jobs
//
// # Locking
//
// Four goroutines run the engine. The job tracker has its own, because Orthanc forgets a job soon after it ends.
// The worker makes the calls that can be slow. The third writes the journal, and the fourth labels the studies.
// They share the one mutex of package runloop, so that a job is settled in one step, and none holds it while it
// calls Orthanc. Packages archives, backlog, orders and proof never lock. In jobs, labels and this package, a name
// that ends in Locked needs the mutex. The only other locks are those of package journal, and the job
// tracker's handlingEvents.
//
// docs/design/resending.md has the rules for a proof of delivery, and the format of the stored data.
package resend
