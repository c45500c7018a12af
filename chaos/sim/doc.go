// Package sim tests the gossip backend against the promises in chaos/faults.md, in virtual
// time. Complete nodes (tokens.Manager, backend/gossip and cluster, with real memberlist, TLS and
// net/http) run in a testing/synctest bubble over an in-memory network. Their surroundings are
// simulated:
//
//   - an identity provider that records its grants
//   - two archives per key, called x and y, which accept or reject tokens independently
//   - client requests, some of them uploads that cannot be replayed
//   - a wall clock per node, and a client secret per node and key
//   - faults, either scripted or generated from a seed
//
// An invariant checker (the judge) knows at every moment which nodes could reach each other, and
// reports every violation.
//
// The package contains only tests. "make sim" runs all of them. To repeat one seed, to run many
// random faults, and to check that the judge finds bugs planted in the product:
//
//	go test -tags chaos ./chaos/sim -run Random -sim.seed 17
//	go test -tags chaos ./chaos/sim -run Random -sim.faults 10000 -timeout 2h
//	go test -tags chaos ./chaos/sim -run Planted -v
//
// A seed reproduces faults, delays and clocks, but not the scheduler or the randomness of
// memberlist and TLS. A failed run writes its event log to a file, which the failure message names.
package sim
