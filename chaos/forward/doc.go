// Package forward tests the setting Forward, deploy/lua/forward.lua and orthanc-oauth verify with real
// Orthancs.
//
// Modalities send images by C-STORE while Orthanc, its database, its disk and its archives fail, with the
// setting (setting_test.go) and with the script (restarts_test.go). An outage must list
// each study (outage_test.go), and no image may be left out in silence (gaps_test.go). verify must find exactly
// the images that an archive lacks (verify_test.go). All three are measured with many studies
// (setting_scale_test.go and scale_test.go). Studies of real size must cross a slow line with limits
// (line_test.go) and pauses (line_pauses_test.go), and keep their jobs on a fast one (fast_network_test.go).
// A study that is dropped or cancelled on that line must not be sent (withhold_test.go). A file that Orthanc has
// too little memory to send must be held (memory_test.go). A reader who follows the manual's steps to withhold a
// study, to switch from the script or to restore an instance must get the right images into the archive
// (manual_test.go).
//
// With Resend instead of Forward, a user sends studies while the archive or the provider refuses connections,
// or while all packets to both are dropped. Orthanc is restarted with open jobs. Each study must arrive exactly
// once, within ten minutes of the outage's end (long_outage_test.go).
//
//	make chaos SUITE=forward
//	make chaos SUITE=outages
//	make chaos SUITE=line
//	make figures SUITE=forward-load
//
// The suite needs DCMTK's storescu, a PostgreSQL server, nginx, nftables and the right to create a cgroup.
package forward
