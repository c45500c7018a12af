package httpserver

import (
	"context"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// deferAcceptSeconds is how long the kernel keeps a connection to itself on which
// nothing has come. It is no shorter than headerTimeout: what is silent for that
// long would be closed anyway.
const deferAcceptSeconds = 10

// Listen listens for a Server. The kernel hands a connection over when its first
// bytes are there (Apache has it so as well): who connects and says nothing costs
// this process nothing, and a caller that is accepted does not keep us waiting,
// however busy the machine is.
func Listen(ctx context.Context, network, address string) (net.Listener, error) {
	config := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) {
			// Without it, all is as it is elsewhere.
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, deferAcceptSeconds)
		})
	}}
	return config.Listen(ctx, network, address)
}
