// Package outages tests that studies sent during a long outage reach the archive exactly once. It
// uses real Orthancs in real time. Three outages run in parallel, each with its own Orthanc: the
// archive refuses connections, the provider refuses connections, or packets to both are dropped.
// Meanwhile Orthanc is told to send studies, and is restarted while jobs are running and waiting.
// Every study must arrive within ten minutes after the outage ends.
//
// To run outages of an hour, or of a minute:
//
//	make chaos SUITE=outages
//	ORTHANC_OAUTH_PLUGIN=... go test -tags chaos -v ./chaos/outages
//
// The suite needs root or user namespaces, iproute2, and version 1.23 of Orthanc's DICOMweb plugin.
package outages
