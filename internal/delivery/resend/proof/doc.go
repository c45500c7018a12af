// Package proof owns the uploads that the proxy has reported. It finds those of a job, and decides which instances they
// have delivered. It gets an upload.Result from package proxy, and never reads an archive's response itself.
//
// The package has no lock, so the caller holds the engine's mutex. It never calls Orthanc and stores nothing. The
// caller describes each job as a value, and looks up the UIDs that are in doubt.
package proof
