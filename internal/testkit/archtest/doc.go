// Package archtest tests properties of the whole repository that neither the compiler nor a linter
// checks: links in documents and comments have a target, generated tables and examples match the
// code, goroutines inside Orthanc recover from panics, and libraries do not change process-wide
// state.
//
// The package contains only tests. The import rules are enforced by depguard; see .golangci.yml.
package archtest
