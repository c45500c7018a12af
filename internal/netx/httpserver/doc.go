// Package httpserver is how this product serves HTTP to whoever can reach a
// port: the data path and the admin routes of the sidecar, and the plugin's
// loopback port inside Orthanc.
//
// A connection is a stranger until a request on it has carried right
// credentials. Strangers get one answer each, little time, and a bounded number
// of places; when these run out the oldest stranger of the busiest address goes.
// Callers with credentials have places that no stranger can take. Every listener
// has a book of its own, so that a flood of one does not reach the other.
//
// Nobody can hold a connection by sending half a request: what is left of a body
// when its handler has returned is read for a moment only.
package httpserver
