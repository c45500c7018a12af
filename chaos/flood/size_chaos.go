//go:build chaos

package flood

import "time"

// Share divides the number of connections, and Time is how long they are held. The build tag chaos
// selects the full flood.
const (
	Share          = 1
	Time           = 15 * time.Second
	maxDescriptors = 64
)
