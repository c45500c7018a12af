// Package orders owns the due images that package forward has handed over, until they are delivered, dropped or in
// the backlog.
//
// The package has no lock, so the caller holds the engine's mutex. The exception is the worker, which reads an order
// that it has taken, and calls ReportDone, without the mutex. The package never calls Orthanc, stores nothing, and
// knows nothing of the backlog.
package orders
