// Package proctest runs real processes on loopback for the demo, the integration tests and the
// chaos tests: Orthancs with plugins, Redis servers and sidecars. The processes of a [Fleet] share
// one temporary folder. They are always stopped, by process id: on Close, when the context is done,
// or when this process dies.
package proctest
