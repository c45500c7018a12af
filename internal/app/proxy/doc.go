// Package proxy is the data path: a streaming reverse proxy that puts an access token
// on DICOMweb requests.
//
// It forwards /{server}/rest to the server's base URL plus rest. It streams both ways
// in constant memory, replays a request when the remote refuses the token, and holds
// three lines: no caller leaves the server's base path with our token, the token goes
// to that server's origin and nowhere else, and the caller's own credentials stop
// here. What its servers answer says how they are doing: Proxy.Archive.
//
// It is a plain http.Handler. A refused token is the business of
// tokens.Source.Exchange; what is the proxy's own is the body that can be sent again,
// redirects, and what a caller may see of a refusal. It knows nothing of backends or
// clusters: internal/app/node fills the fields.
package proxy
