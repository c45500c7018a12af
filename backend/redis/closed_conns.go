package redis

import (
	"context"
	"net"
	"runtime"

	"orthanc-oauth/internal/netx/netutil"
)

// maxAttemptsWithDial is how often an operation may fail while a new connection is opened. Once
// proves nothing, because that connection may be another operation's or the subscription's.
const maxAttemptsWithDial = 2

// countingDial opens a connection to a server, and counts the attempt in r.dialCount.
func (r *Redis) countingDial(ctx context.Context, network, addr string) (net.Conn, error) {
	r.dialCount.Add(1)
	return r.diagnosis.dial(ctx, network, addr)
}

// repeatIfConnWasClosed runs op, and runs it again as long as it fails on pooled connections that
// the server has closed, for example at a restart. On Windows and with TLS, go-redis notices that
// only when it uses a connection, and it tries only two. Each failure removes a connection from the
// pool. The repetition ends when new connections fail too.
func (r *Redis) repeatIfConnWasClosed(ctx context.Context, op func(ctx context.Context) error) error {
	// A pool that has failed to connect many times returns its last error without trying again. The
	// size of the pool therefore limits the repetition too.
	for repeats, withDial := 0, 0; ; repeats++ {
		dials := r.dialCount.Load()
		err := op(ctx)
		if r.dialCount.Load() != dials {
			withDial++
		}
		if !netutil.IsHangUp(err) || withDial == maxAttemptsWithDial || repeats >= defaultPoolSize() || ctx.Err() != nil {
			return err
		}
	}
}

// defaultPoolSize returns how many connections go-redis keeps to one server.
func defaultPoolSize() int { return 10 * runtime.GOMAXPROCS(0) }
