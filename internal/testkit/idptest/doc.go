// Package idptest provides the external services that tests, the demo and the chaos runs need:
//
//   - IdP is a scripted OAuth2 identity provider. It counts requests, and can delay, fail,
//     throttle, rotate secrets and revoke tokens.
//   - Gate is a reverse proxy that lets only requests with a live bearer token through to a
//     DICOMweb server.
//   - Target is a small DICOMweb server for machines without Orthanc.
//
// All three are plain http.Handlers. Listen serves a handler on a loopback port, InMemory calls it
// without a socket, as a synctest bubble requires, and Command runs all three as a process with
// control routes. Tests measure the product by the provider's count of token requests, so the
// provider counts each request on arrival, before any scripted fault.
package idptest
