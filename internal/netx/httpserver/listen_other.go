//go:build !linux

package httpserver

import (
	"context"
	"net"
)

// Listen opens a listener for a Server.
func Listen(ctx context.Context, network, address string) (net.Listener, error) {
	return new(net.ListenConfig).Listen(ctx, network, address)
}
