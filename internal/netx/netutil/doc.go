// Package netutil has helpers for outgoing connections:
//
//   - Host names: comparing the origins of URLs, recognizing loopback addresses, and matching
//     certificate names (hostname.go).
//   - Errors: telling TLS failures, timeouts and failed dials apart, and suggesting a fix for TLS
//     and DNS errors (errors.go, dns_hint.go). The standard library has a dozen types for TLS
//     failures, some of them unexported.
//   - Socket errors: recognizing a refused or reset connection and a port that cannot be bound,
//     for which Windows has other error numbers (errno.go).
//   - HTTP proxies: finding a URL's proxy the way libcurl does (proxy.go), and naming an
//     ambiguous proxy variable in warnings and errors (proxy_ambiguity.go, proxy_attempt.go).
//   - The User-Agent of outgoing requests (user_agent.go).
//
// It imports only the standard library, golang.org/x and internal/util, so that every package may use it.
package netutil
