// Package runloop owns the engine's mutex and background loops. The Runtime has what every goroutine needs: that
// mutex, Orthanc's client and capabilities, the journal, and whether the engine has started or is stopping. The Worker
// runs the slow steps in rounds, and an activity that keeps failing becomes a Fault.
//
// Methods whose names end in Locked need the mutex, and the others must be called without it. The package never
// sees a study, a job or a server, so a part that has only a Runtime cannot reach them.
package runloop
