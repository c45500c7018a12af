// Package proxy is the data path: a streaming reverse proxy that adds an access token to DICOMweb
// requests.
//
// It forwards /{server}/rest to that server's base URL plus rest, streams both bodies in constant
// memory, and replays a request if the archive rejects the token or is busy. It makes three
// guarantees:
//   - A caller cannot use the token outside the server's base path.
//   - The token is sent only to that server's origin.
//   - The caller's own credentials are not forwarded.
//
// Proxy is a plain http.Handler. tokens.Source.Exchange decides which token to try after a
// rejection. This package provides the replayable body, follows redirects, and decides what a
// caller may see of a rejection. It reports the outcome of each request to package transfers, and
// knows nothing of backends or clusters: internal/app/node supplies the configuration.
//
// To follow a request, read serve.go, upstream_request.go, attempt.go and passthrough.go, and then
// report.go.
//
// In a response with status 400 or higher, the credentials of the request are replaced by [redacted].
// A gzip or deflate body that this changes is forwarded uncompressed. The bodies of all other
// responses pass byte for byte.
package proxy
