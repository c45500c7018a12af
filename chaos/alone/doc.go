// Package alone tests the data path by comparing the product with Orthanc on its own. Each row of
// its table describes how an archive, a proxy or the machine behaves. The same request is made
// twice: directly, by curl or by Orthanc's DICOMweb client with a fixed Authorization header, and
// through the plugin or a sidecar. A row fails if only the direct request succeeds, or if the
// product names a wrong cause.
//
// The rows in host_test.go check the rest of Orthanc instead of one request: while a server is
// failing, Orthanc must keep responding, send to other archives, and keep its settings.
//
// To add a row, add a comparisonRow to one of the lists. The suite runs in its own network
// namespace, so it needs root or user namespaces. "make chaos SUITE=alone" runs all rows. To select
// one by a part of its name:
//
//	make build
//	go test -tags chaos -v -run 'Alone/chunked_twice' ./chaos/alone
//
// Rows that take minutes run only with -alone.slow.
package alone
