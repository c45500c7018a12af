// Package demo demonstrates the product with real processes on loopback. Instances find each other,
// one of them requests a token from the identity provider, and the others get the token from it.
// Then the leader is killed, a new instance joins, the token rolls over (is renewed), and the token
// is revoked; every send still succeeds.
//
// The demo runs either real Orthancs with the plugin or, if Orthanc is not installed, sidecars and
// a small DICOMweb server. Every step checks the behaviour that it shows, and the numbers of token
// requests are those that the identity provider has counted.
//
// The playground starts the same kinds of fleet, but keeps it running and leaves the steps to the user.
package demo
