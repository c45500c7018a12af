// Package resend tests with real Orthancs that the resend engine neither loses nor misdirects
// images, and measures what it costs.
//
// The random test runs three Orthancs on one PostgreSQL (site_test.go) and applies a seeded
// sequence of events to them (events_test.go). A judge compares its own record of what was meant
// with what the archives have received and with what the Orthancs list (judge_test.go).
// Other tests fill the database with millions of images (large_site_test.go).
//
//	make chaos SUITE=resend SEED=7
//	make figures SUITE=resend-load
//	make chaos SUITE=large
//
// The suite needs Orthanc 1.13 with its DICOMweb and PostgreSQL plugins, and a PostgreSQL server.
package resend
