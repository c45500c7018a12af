// Package week checks that an ordinary site is not worse off with this build than with a release.
//
// A seed selects a sequence of common events (plan.go). Each build plays that sequence at the same time
// on two sites of its own: one Orthanc on SQLite, and two on PostgreSQL that share their token by gossip.
// The Orthancs have fixed identifiers and no scripts, and forward to two archives. storescu sends the
// studies, and on SQLite so does dcmsend. Both repeat what they report as failed.
//
//	make chaos SUITE=week
//	make chaos SUITE=week SEED=7 CANDIDATE=1b3411c9 REFERENCE=d6e9c61e
//
// The suite judges counts, not seconds (judge.go), so it also works on a busy machine. An event waits for
// what it needs, and ends when the archives have what Orthanc has stored and the list is empty, or at a
// generous deadline. The plugin must recover without help, with one exception: slow 504s cause pauses of
// five minutes, which the command resend skips.
//
// A third site has the installed Orthanc of Debian 12 and larger studies. It must lose no image and need no command.
//
// The suite needs Orthanc 1.13 with its DICOMweb and PostgreSQL plugins, a PostgreSQL server and DCMTK.
package week
