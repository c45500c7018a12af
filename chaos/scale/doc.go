// Package scale measures how the cost of a fleet grows with its size. Complete nodes
// (tokens.Manager, backend/gossip and cluster, with real memberlist, TLS and net/http) run in one
// testing/synctest bubble over an in-memory network with 1 ms links. Time is virtual, so the
// measured waits are exact on any machine. Processor time and memory are those of the test process.
// TestRedis measures instances that share a real Redis, in real time.
//
// The package contains only tests. "make figures SUITE=scale" runs them and updates
// docs/figures.md. To choose the sizes:
//
//	go test -tags chaos ./chaos/scale -v -scale.nodes 10,50,200
package scale
