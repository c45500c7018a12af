//go:build !linux

package tcpwatch

import (
	"errors"
	"net"
	"time"
)

// ackStatus is not known here: such a connection is left to the kernel's patience.
func ackStatus(*net.TCPConn) (time.Duration, bool, error) { return 0, false, errors.ErrUnsupported }
