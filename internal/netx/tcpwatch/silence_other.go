//go:build !linux

package tcpwatch

import (
	"errors"
	"net"
	"time"
)

// silence is not known here: such a connection is left to the kernel's patience.
func silence(*net.TCPConn) (time.Duration, bool, error) { return 0, false, errors.ErrUnsupported }
