// Package processes injects faults into a fleet of real orthanc-oauth serve processes and checks
// the promises in chaos/faults.md against the results of the clients and the counts of the
// identity provider.
//
// Each node runs in its own network namespace, connected to a bridge in another namespace. The
// faults are signals, pulled cables, one-way drops, packet loss, partitions, restarts, and a
// provider that is slow, throttles or is down. They come in storms of many overlapping faults, on a
// schedule that a seed reproduces. Without root or namespaces, the nodes use loopback addresses and
// network faults are left out; ORTHANC_OAUTH_REQUIRE_REAL turns that into a failure.
//
// To run it for three minutes, to make the long run, and to repeat the faults of an earlier run:
//
//	go test -tags chaos ./chaos/processes
//	go test -tags chaos ./chaos/processes -chaos.faults 500 -timeout 45m
//	go test -tags chaos ./chaos/processes -chaos.seed 42
//
// A seed reproduces faults, targets and pauses, but not the scheduler or the randomness of
// memberlist and TLS.
//
// A second test (topologies_test.go) builds realistic networks with bridges, tunnels, NAT and
// temporary addresses. It checks which address each node advertises and how many tokens the fleet
// requests, and takes half a minute:
//
//	go test -tags chaos ./chaos/processes -run Networks -parallel 5
package processes
