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
// The subfolders hold the long suites, which chaos/README.md describes.
package chaos
