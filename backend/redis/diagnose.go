package redis

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"

	goredis "github.com/redis/go-redis/v9"

	"orthanc-oauth/internal/netx/netutil"
)

// unknownCommand begins the error for a command that was renamed, or that was sent to a Sentinel.
const unknownCommand = "ERR unknown command"

// errSentinelPort means that a Sentinel is configured as if it were a Redis server.
var errSentinelPort = errors.New("the server is a Sentinel")

// errHangsUpAtHello means that a proxy closes the connection at HELLO, with which go-redis begins
// every connection.
var errHangsUpAtHello = errors.New("the server closes the connection at HELLO")

// maxUnreached bounds the addresses that a diagnosis remembers, and thereby the length of the advice.
const maxUnreached = 4

// diagnosis finds out the causes of failures that the errors of go-redis do not reveal.
type diagnosis struct {
	opts Options

	mu sync.Mutex
	// unreached lists the announced addresses whose last connection attempt has not succeeded, the
	// most recent last. An announced address is one that a Sentinel or a cluster node named, as
	// opposed to a configured one.
	unreached []string
}

// dial connects to addr and keeps unreached up to date. It lists the address before it connects,
// because an operation can time out before its connection attempt does.
func (d *diagnosis) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if slices.Contains(d.opts.Addrs, addr) {
		return d.opts.Dial(ctx, network, addr)
	}
	d.setReached(addr, false)
	conn, err := d.opts.Dial(ctx, network, addr)
	d.setReached(addr, err == nil)
	return conn, err
}

func (d *diagnosis) setReached(addr string, reached bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.unreached = slices.DeleteFunc(d.unreached, func(other string) bool { return other == addr })
	if !reached {
		d.unreached = append(d.unreached[max(0, len(d.unreached)+1-maxUnreached):], addr)
	}
}

// forgetUnreached empties the list, so that a former primary is not blamed for a later outage. An
// address that is still in use returns with the next connection attempt.
func (d *diagnosis) forgetUnreached() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.unreached = nil
}

func (d *diagnosis) unreachedAddrs() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return strings.Join(slices.Sorted(slices.Values(d.unreached)), ", ")
}

// isSentinel asks the first configured address for its role. It uses a connection of its own,
// because a Sentinel fails the commands with which the backend selects a database or finds a
// cluster's nodes.
func (d *diagnosis) isSentinel(ctx context.Context) bool {
	simple := d.opts.universalOptions().Simple()
	simple.DB, simple.CredentialsProviderContext = 0, d.opts.Credentials
	client := goredis.NewClient(simple)
	defer client.Close() //nolint:errcheck // The only reply has been read.
	role, err := client.Do(ctx, "ROLE").Slice()
	return err == nil && len(role) > 0 && role[0] == "sentinel"
}

// explainUnknownCommand wraps err in errSentinelPort if the server does not know a command because
// it is a Sentinel. Finding that out takes a ROLE request. The request is skipped if the current
// failure reason shows that it has been made already.
func (r *Redis) explainUnknownCommand(ctx context.Context, err error) error {
	if r.diagnosis.opts.Mode == ModeSentinel || !strings.Contains(err.Error(), unknownCommand) {
		return err
	}
	if _, reason, _ := r.State(); reason == reasonSentinelPort || reason != reasonDenied && r.diagnosis.isSentinel(ctx) {
		return fmt.Errorf("%w: %w", errSentinelPort, err)
	}
	return err
}

// hangsUpAtHello reports whether the first configured address responds to PING and then closes the
// connection at HELLO. The PING rules out the servers that close every connection, such as a TLS
// port, a full Redis, or a load balancer without a backend. go-redis cannot send it before HELLO.
func (d *diagnosis) hangsUpAtHello(ctx context.Context) bool {
	conn, err := d.opts.dial(ctx, "tcp", d.opts.Addrs[0])
	if err != nil {
		return false
	}
	defer conn.Close()                                          //nolint:errcheck // The replies have been read.
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // Closing interrupts a blocked read.
	replies := bufio.NewReader(conn)
	send := func(command string) ([]byte, error) {
		if _, err := io.WriteString(conn, command); err != nil {
			return nil, err
		}
		return replies.ReadSlice('\n')
	}
	reply, _ := send("*1\r\n$4\r\nping\r\n") // An error leaves no such reply.
	if !bytes.HasPrefix(reply, []byte("+PONG")) && !bytes.HasPrefix(reply, []byte("-NOAUTH")) {
		return false
	}
	_, err = send("*2\r\n$5\r\nhello\r\n$1\r\n2\r\n")
	return netutil.IsHangUp(err)
}

// explainHangUp wraps err in errHangsUpAtHello if that is why the server has closed the connection.
func (r *Redis) explainHangUp(ctx context.Context, err error) error {
	if r.diagnosis.opts.Mode == ModeSentinel || !netutil.IsHangUp(err) {
		return err
	}
	if _, reason, _ := r.State(); reason == reasonProxy || r.diagnosis.hangsUpAtHello(ctx) {
		return fmt.Errorf("%w: %w", errHangsUpAtHello, err)
	}
	return err
}

// Advice is like [Hint], but more precise if this instance cannot connect to an address that the
// Sentinels or the cluster have announced: it names that address, which is not in the configuration.
// It also says what exactly is wrong with TLS.
func (r *Redis) Advice(reason string) string {
	return cmp.Or(r.health.tlsAdvice(reason).String(), joinAdvice(r.Explain(reason)))
}

// Explain returns the two parts of [Redis.Advice].
func (r *Redis) Explain(reason string) (cause, fix string) {
	if cause, fix = r.health.tlsAdvice(reason).Parts(); cause != "" {
		return cause, fix
	}
	addrs := r.diagnosis.unreachedAddrs()
	if addrs == "" || !slices.Contains([]string{reasonUnreachable, reasonTimeout, reasonName}, reason) {
		return generalAdvice(reason)
	}
	source, settings := "the cluster", "cluster-announce-ip and cluster-announce-port"
	if r.diagnosis.opts.Mode == ModeSentinel {
		source, settings = "the Sentinels", "sentinel monitor and replica-announce-ip"
	}
	return "cannot connect to Redis at " + addrs + ", as announced by " + source, "check that the server is running and that no firewall blocks it. " +
		"If the address is internal, such as a container's, set " + settings + " to an address that this machine can reach"
}
