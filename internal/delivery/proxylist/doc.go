// Package proxylist is the list of unsent studies where the resend engine cannot follow Orthanc's jobs: in a
// sidecar, and with a DICOMweb plugin before 1.18. It lists the images that the proxy has seen in the upload of
// a job, and that the archive has not confirmed.
//
// The list never sends anything. The command resend submits the jobs, and their uploads clear the entries like any
// others. Nothing else removes an entry, except a comparison with the archive, a drop or an acknowledgement.
//
// Two entries of a destination have no study. Its loss says that unknown studies have probably not arrived. Its unchecked entry
// says only that this cannot be ruled out; see unchecked.go.
//
// A List is the only list that its node knows. In an Orthanc whose jobs can be followed, it passes every call on to the
// engine, and moves its own entries there. In any other Orthanc, the engine still keeps the studies of Forward; see both.go.
//
// docs/design/resending.md has the rules, and the format of the stored data.
package proxylist
