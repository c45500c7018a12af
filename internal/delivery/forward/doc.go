// Package forward sends every image that Orthanc stores to the servers that have the setting Forward.
//
// Orthanc writes a NewInstance change to its log in the transaction that stores an image, so no crash
// can separate the two. This package follows that log, and does nothing while Orthanc receives an image.
// Each destination has a follower (follower.go), through which a change passes in these steps:
//
//	read     The changeLog returns it once, even if it appears late (changelog.go).
//	queued   It waits in memory until its study is quiet (queue.go).
//	due      Orthanc still had the image then. From now on, deleting the image is a loss.
//	         If the server's rules leave the study out, the change is marked at once (left_out.go).
//	ordered  The resend engine has the image, and decides when to send it or to list it as unsent.
//	claimed  The engine is about to do so, and this Orthanc has the study's lease (claims.go).
//	marked   The study's metadata says that the change needs nothing more (marks.go).
//
// The queue is never stored. Each Orthanc stores only its position in the log, which stays below every
// change that is still queued (positions.go). After a restart it reads the log from there, and the marks
// tell it which changes to skip. Orthancs that share a database all read the same log, so each finishes
// the work of one that never returns. One that has joined later gets the earlier changes at the other's
// stop (handover.go). A lease in the mark keeps them from sending a study twice.
//
// The position is not in the resend journal. Older versions would report such a record as damage, a replaced
// container would wait 30 s to adopt it, and the journal would overwrite it as soon as the database has gone
// back in time, which is when the stored value is needed.
//
// A mark lists exact ranges of changes. One range for each study would be smaller, but would hide a change
// that appears late from all other Orthancs.
//
// Every study is ordered as soon as it is due, so that one schedule sees all that waits for an archive.
// Ordering one study at a time would need less memory, but two packages would then choose the next study.
//
// A deletion erases changes from the log, so Orthanc's events tell what was deleted, and whether it had been
// called stable (events.go). A database can also use the numbers of changes again (renumbering.go).
//
// A mark or a lease that is lost causes a duplicate, and never a skipped image.
//
// One goroutine does all of this, so only the claims and the fields that Forwarder.mu guards need a lock.
package forward
