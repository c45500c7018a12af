// Package alone compares the product with what Orthanc does without it. Each row of its
// table is a condition: how an archive, a proxy or the machine behaves. The same request is
// made by Orthanc's own DICOMweb client with a fixed Authorization header, or by curl, and
// through the plugin or a sidecar. A row fails if only the first of the two delivers, or if
// the product names a wrong cause.
//
// The rows in host_test.go check the rest of Orthanc instead of one request: while a server is in
// trouble, Orthanc must keep answering, send to other archives, and keep its settings.
//
// To add a row, add a value of type row to one of the lists. All of it runs in a network
// of its own, so it needs root or user namespaces. One row runs by a part of its name:
//
//	make build
//	go test -tags chaos -v -run 'Alone/chunked_twice' ./chaos/alone
//
// Rows that take minutes run only with -alone.slow, as in make alone.
package alone
