//go:build !linux

package tcpwatch

import (
	"errors"
	"net"
	"time"
)

// ackStatus is not supported on this system, so the kernel's own retransmission timeout applies.
func ackStatus(*net.TCPConn) (time.Duration, bool, error) { return 0, false, errors.ErrUnsupported }
