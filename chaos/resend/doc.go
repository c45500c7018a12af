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
// The judge prints the history of each study that violates one of these rules:
//
//	SILENTLY LOST        After the events, each image that was meant has arrived, or an Orthanc
//	                     lists its study with enough images.
//	NOT DELIVERED        After an operator has resent everything, only deleted or modified images
//	                     are missing.
//	SENT AFTER A CANCEL  No upload of a cancelled job's images begins after Orthanc has confirmed
//	                     the cancel.
//	MISDIRECTED          An image is uploaded only to the archive that its server stood for. A
//	                     user's job that is still open when the Url changes may use the new one.
//	UNREQUESTED          No other image is uploaded.
//
// A script hides all labels, as Orthanc's authorization plugin does. With an even seed, all Orthancs
// have the same DatabaseServerIdentifier. An Orthanc is killed 2 s after its last new job at the
// earliest, and always comes back with its identifier.
//
// The suite needs Orthanc 1.13 with its DICOMweb and PostgreSQL plugins, and a PostgreSQL server.
package resend
