//go:build chaos

// The fleets make thousands of TLS handshakes and are not about the key exchange, so they use the
// fastest one, as the tests of backend/gossip do.
//
//go:debug tlsmlkem=0
//go:debug tlsdemote256ecc=0

package sim

import (
	"runtime/debug"
	"testing"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // The heap is so small that it would be collected all the time.
	m.Run()
}
