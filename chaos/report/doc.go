// Package report writes the results of the long suites to docs/figures.md and chaos/figures.md, where each
// suite has its own section. For the container suite, it also keeps the last run of each backend in report.json.
// "make chaos UPDATE=1" and "make figures" use it; its own tests run with
//
//	go test ./chaos/report
package report
