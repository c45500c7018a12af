//go:build !chaos

package flood

import "time"

// Share divides the number of connections, and Time is how long they are held. Without the build
// tag chaos, a tenth of the full flood is held for two seconds. That is too short for all excess
// connections to time out, so more descriptors are allowed.
const (
	Share          = 10
	Time           = 2 * time.Second
	maxDescriptors = 512 + 16
)
