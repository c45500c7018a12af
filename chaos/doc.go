// Package chaos contains the end-to-end tests. They start the product as its users do (Orthanc with
// the plugin, or orthanc-oauth serve), with a scripted identity provider and a DICOMweb server
// behind a gate that checks tokens. They then inject faults and check the counts of the provider
// and the gate, never only a node's own report. Run them with
//
//	go test ./chaos
//
// ORTHANC_OAUTH_PLUGIN and ORTHANC_OAUTH_BINARY name the files under test; if one is unset, that
// file is built first. Tests that need Orthanc or redis-server are skipped if the program is not
// installed, or fail if ORTHANC_OAUTH_REQUIRE_REAL is set. ORTHANC_OAUTH_ORTHANC selects an Orthanc
// other than the installed one, such as one from scripts/orthanc-chroot.
//
// The long suites are in subfolders and need the build tag chaos:
//
//   - sim: many overlapping faults, in virtual time
//   - processes: many overlapping faults, on real processes in network namespaces
//   - containers: many overlapping faults, on Orthancs under docker-compose
//   - hostile: attacks on the gossip port
//   - alone: the data path, compared with Orthanc without the product
//   - outages: long outages of the archive, the provider or the network
//   - foreign: third-party identity providers and proxies
//   - bench and scale: the measurements in docs/figures.md
//
// The other subfolders are libraries for these suites. Among them, history checks the record of a
// run against the promises.
package chaos
