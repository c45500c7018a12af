// Package bench compares the performance of orthanc-oauth with its alternatives: x/oauth2,
// groupcache, plain Redis, nginx, HAProxy, oauth2-proxy, and Orthanc's own DICOMweb client. The
// candidates of a comparison run the same workload in turn, so that other load on the machine
// affects all of them. The result is the ratio within each round. The benchmark backends instead
// compares the three cache backends with each other, side by side and under the same faults.
//
// The first command below writes the tables of docs/figures.md and chaos/figures.md, and the second
// only those of the named benchmarks. The third runs one short round of most comparisons and writes
// nothing. Each fails only on counts and allocations, never on a time.
//
//	make figures SUITE=bench
//	make figures SUITE=bench BENCH='queries|transfers'
//	make figures SUITE=bench SHORT=1
//
// To check a change for a loss of speed, let an earlier build take turns with the current one:
//
//	go test -tags chaos ./chaos/bench -v -run 'TestBench/transfers' -bench.before PROGRAM
package bench
