// Package backlog owns the unsent instances. It groups them by destination, state and study, and decides how each
// result of a job, each request of an operator and each finding in the database changes them. It defines the reasons
// for which a study is held (Hold), and their labels.
//
// Each operation leaves its groups complete: recorded in the journal, scheduled, and with their labels queued for
// writing. A caller cannot change a Group or a Batch in any other way.
//
//	results of jobs  Confirm, RecordFailure, RecordResend, RecordDeleted, RemoveCancelled, HoldRest
//	operators        Select, Status, Request, Drop
//	resending        Studies, Open, OpenRequested, Seal, and one of Finish, Abandon, Postpone and Reject
//	the database     Restore, NextWrite, FinishWrite, Import, ApplySightings
//
// The package has no lock, so the caller holds the engine's mutex. It never calls Orthanc, and knows jobs only
// through Hooks.
package backlog
