package httpserver

import (
	"context"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// deferAcceptSeconds is how long the kernel holds back a connection on which no data has arrived.
// After that, a silent connection counts as unauthenticated.
const deferAcceptSeconds = 10

// Listen opens a listener for a Server. Like Apache, it sets TCP_DEFER_ACCEPT, so that the kernel
// hands over a connection only once its first bytes have arrived. A client that connects and sends
// nothing then costs this process nothing. A legitimate client that is slow to send, because its
// machine is busy, cannot be evicted before its request has begun.
func Listen(ctx context.Context, network, address string) (net.Listener, error) {
	config := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) {
			// If this fails, the listener works as it does on other systems.
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, deferAcceptSeconds)
		})
	}}
	return config.Listen(ctx, network, address)
}
