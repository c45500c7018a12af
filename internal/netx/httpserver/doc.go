// Package httpserver is an HTTP server that resists connection floods and slow clients. It serves
// the sidecar's data path and admin routes, and the plugin's loopback port inside Orthanc.
//
// A connection is unauthenticated until a request on it has carried valid credentials.
// Unauthenticated connections get one response each, little time for a header, and limited slots.
// When these slots run out, the oldest such connection of the busiest address is evicted.
// Authenticated clients have slots that unauthenticated connections cannot take. Each listener has
// its own connection tracker, so that a flood on one listener does not affect another.
// A single limit for all connections would be simpler, but a flood would fill it first.
//
// A client cannot hold a connection by sending half a request: after the handler has returned, the
// rest of the body is read only briefly.
package httpserver
