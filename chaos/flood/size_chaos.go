//go:build chaos

package flood

import "time"

// Share is the divisor of the number of connections, and Time is how long the connections are held.
// The build tag chaos selects the full flood.
const (
	Share          = 1
	Time           = 15 * time.Second
	maxDescriptors = 64
)
