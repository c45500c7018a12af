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
// chaos/faults.md lists the faults that the product must withstand.
//
// The subfolders hold the long suites, most of which need the build tag chaos, and what they share:
//
//	folder      kind     content
//	alone       suite    the data path, compared with Orthanc without the product
//	bench       suite    the speed in docs/figures.md, compared with alternatives
//	containers  suite    many overlapping faults, on Orthancs under docker-compose
//	foreign     suite    third-party identity providers and proxies
//	forward     suite    the setting Forward, forward.lua, verify and long outages, on real Orthancs
//	hostile     suite    attacks on the gossip port
//	processes   suite    many overlapping faults, on real processes in network namespaces
//	recovery    suite    how soon a fleet has a token again after an outage of the provider
//	resend      suite    that resending neither loses nor misdirects images, on real Orthancs
//	scale       suite    how the cost of a fleet grows with its size, in virtual time
//	sim         suite    many overlapping faults, in virtual time
//	week        suite    common events on real Orthancs, compared with the latest release
//	windows     suite    the Windows service, under Wine
//	canary      library  searches logs, responses and stores for planted secrets
//	flood       library  holds connections to a listener open without logging in
//	history     library  checks the record of a run against the promises
//	hung        library  mounts a file system that never responds
//	report      library  writes results into docs/figures.md
//	storm       library  schedules the faults of a run
//	stow        library  an archive that misbehaves on command and records what it receives
//	testsite    library  a provider, archives, and Orthancs that can be restarted
//	config      files    the configurations of docker-compose.yml
//	images      files    its Dockerfiles
package chaos
