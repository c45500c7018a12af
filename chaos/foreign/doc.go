// Package foreign tests the product against third-party identity providers and guards (reverse
// proxies that check tokens in front of an archive). These are the real programs from Debian, npm,
// Maven Central and the Go module proxy, each in its own process on loopback. The subfolders contain
// their launchers and configuration. The tables in providers_test.go and guards_test.go state the
// expected behaviour of each. Keycloak, the provider of the guides, has further tests, which begin in
// keycloak_test.go.
//
// This command installs and builds them with scripts/foreign and runs the tests:
//
//	make chaos SUITE=foreign
package foreign
