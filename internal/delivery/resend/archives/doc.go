// Package archives owns the configured servers, and what uploads have shown about the archive behind each of them: its
// schedule, its outage, and whether jobs send it their own HttpHeaders. The journal keeps the last two.
//
// A job shows its own HttpHeaders only when it uploads. One that ends earlier is therefore suspected of having them
// only if another job to that server has had its own within a week.
//
// The package has no lock, so the caller holds the engine's mutex. It never calls Orthanc, never reads an archive's
// response, and knows no study or job.
package archives
