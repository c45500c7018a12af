package redis_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/internal/testkit/redistest"
)

const longRoundTrip = 100 * time.Millisecond

// virtualLink connects members in a synctest bubble to a real Redis, with a round trip in virtual
// time. It ends TLS itself, because it must see where each reply ends: virtual time stands still
// while it reads from Redis. Messages on channels are therefore delivered late or never.
type virtualLink struct {
	addr      string
	tls       *tls.Config
	roundTrip time.Duration
	hung      atomic.Bool
	refusing  atomic.Bool  // new connections fail at once
	open      atomic.Int32 // number of connections
	breaks    atomic.Int32 // number of calls of breakConns
	pings     atomic.Int32 // number of pings on other connections than subscriptions
	scripts   atomic.Int32 // number of scripts
	resumeAt  atomic.Int64 // the end of a pause, in Unix nanoseconds
}

// pauseFor holds back all replies for d.
func (l *virtualLink) pauseFor(d time.Duration) { l.resumeAt.Store(time.Now().Add(d).UnixNano()) }

// lateReply is a reply on its way to the client.
type lateReply struct {
	text  string
	dueAt time.Time
}

// deliverReplies writes each reply when it is due, so that a pipeline takes one round trip.
func (l *virtualLink) deliverReplies(client io.Writer, replies <-chan lateReply) {
	for reply := range replies {
		time.Sleep(time.Until(reply.dueAt))
		time.Sleep(time.Until(time.Unix(0, l.resumeAt.Load())))
		_, _ = io.WriteString(client, reply.text) // The relay's next read reports a failure.
	}
}

// Redis expires locks in real time, which on a busy machine passes faster than virtual time.
var lengthenLocks = strings.NewReplacer("$4\r\n3000\r\n", "$6\r\n600000\r\n")

func (l *virtualLink) dial(context.Context, string, string) (net.Conn, error) {
	if l.refusing.Load() {
		return nil, net.ErrClosed
	}
	time.Sleep(l.roundTrip)
	client, server := net.Pipe()
	go l.relay(server)
	return socketLikePipe{client}, nil
}

// socketLikePipe accepts a read deadline after the other end has closed, as a socket does.
type socketLikePipe struct{ net.Conn }

func (p socketLikePipe) SetReadDeadline(t time.Time) error {
	_ = p.Conn.SetReadDeadline(t)
	return nil
}

// handshakeDelay is the server's end of a connection. During the TLS handshake, each response takes a
// round trip, so a handshake takes two if the server has to ask for another key share.
type handshakeDelay struct {
	net.Conn
	roundTrip time.Duration
	isOver    bool
	response  []byte // what the server has written since its last read
}

func (c *handshakeDelay) Read(b []byte) (int, error) {
	if response := c.response; response != nil {
		c.response = nil
		time.Sleep(c.roundTrip)
		go func() { _, _ = c.Conn.Write(response) }() // A pipe has no buffer, and the client may be writing too.
	}
	return c.Conn.Read(b)
}

func (c *handshakeDelay) Write(b []byte) (int, error) {
	if c.isOver {
		return c.Conn.Write(b)
	}
	c.response = append(c.response, b...)
	return len(b), nil
}

func (l *virtualLink) relay(conn net.Conn) {
	breaks := l.breaks.Load()
	l.open.Add(1)
	defer l.open.Add(-1)
	defer conn.Close()
	server, err := new(net.Dialer).DialContext(context.Background(), "tcp", l.addr)
	if err != nil {
		return
	}
	defer server.Close()
	handshake := &handshakeDelay{Conn: conn, roundTrip: l.roundTrip}
	client := tls.Server(handshake, l.tls)
	if client.HandshakeContext(context.Background()) != nil {
		return
	}
	handshake.isOver = true
	commands, replies := bufio.NewReader(client), bufio.NewReader(server)
	late := make(chan lateReply, 4096) // A pipe has no buffer, and the client writes a whole pipeline before it reads.
	defer close(late)
	go l.deliverReplies(client, late)
	for subscribed := false; ; {
		command, err := readRESP(commands)
		isBroken := !subscribed && l.breaks.Load() != breaks
		if err != nil || isBroken {
			return
		}
		subscribed = subscribed || strings.Contains(command, "\nsubscribe\r")
		if !subscribed && strings.Contains(command, "\nping\r") {
			l.pings.Add(1)
		}
		if strings.Contains(command, "\neval") {
			l.scripts.Add(1)
		}
		if l.hung.Load() {
			continue
		}
		_, _ = io.WriteString(server, lengthenLocks.Replace(command)) // The next read reports a failure.
		reply, err := readRESP(replies)
		if err != nil {
			return
		}
		late <- lateReply{text: reply, dueAt: time.Now().Add(l.roundTrip)}
	}
}

// breakConns closes each pooled connection at its next command. New ones work normally. Subscriptions
// stay open, because a member probes Redis at a random time after it has lost its subscription, and
// that probe could take the only new connection away from a flight.
func (l *virtualLink) breakConns() { l.breaks.Add(1) }

// readRESP returns the next value of the Redis protocol, unparsed.
func readRESP(r *bufio.Reader) (string, error) {
	value, err := r.ReadString('\n')
	if err != nil {
		return "", err
	}
	n, _ := strconv.Atoi(strings.TrimSpace(value[1:]))
	if value[0] == '$' && n >= 0 {
		text := make([]byte, n+len("\r\n"))
		_, err = io.ReadFull(r, text)
		return value + string(text), err
	}
	for i := 0; value[0] == '*' && i < n && err == nil; i++ {
		var element string
		element, err = readRESP(r)
		value += element
	}
	return value, err
}

// distantFleet is members that reach one Redis over a virtualLink.
type distantFleet struct {
	server  *redistest.Server
	link    *virtualLink
	members []*redis.Redis
	a, b    *redis.Redis // the first two members
	log     logtest.Buffer
}

// withDistantFleet runs test in a synctest bubble, with two members.
func withDistantFleet(t *testing.T, roundTrip time.Duration, opts redis.Options, test func(t *testing.T, f *distantFleet)) {
	t.Parallel()
	server := redistest.Start(t)
	synctest.Test(t, func(t *testing.T) {
		f := startDistantFleet(t, server, 2, roundTrip, opts)
		defer f.link.stopConnecting()
		test(t, f)
	})
}

// startDistantFleet returns a fleet whose members have had time to connect. It must run in a synctest
// bubble, and the test must call stopConnecting before the members close.
func startDistantFleet(t testing.TB, server *redistest.Server, size int, roundTrip time.Duration, opts redis.Options) *distantFleet {
	authority := redistest.NewAuthority(t)
	cert, err := tls.LoadX509KeyPair(authority.Cert, authority.Key)
	if err != nil {
		t.Fatal(err)
	}
	// Go sends no key share for P-256 at first, so this server needs the longest handshake. With
	// X25519 as well, that would depend on the version of Go.
	serverTLS := &tls.Config{Certificates: []tls.Certificate{cert}, MinVersion: tls.VersionTLS13, CurvePreferences: []tls.CurveID{tls.CurveP256}, SessionTicketsDisabled: true}
	f := &distantFleet{server: server, link: &virtualLink{addr: server.Addr, roundTrip: roundTrip, tls: serverTLS}}
	opts.Dial = f.link.dial
	opts.TLS = &redis.TLS{CAFile: authority.CA, ServerName: "redis.test"}
	cfg := redis.Config{Options: opts, Prefix: prefix, Log: f.log.Logger(slog.LevelWarn)}
	t.Cleanup(func() { time.Sleep(time.Second) }) // The relays end after the members.
	for range size {
		m := newMember(t, cfg)
		m.Prepare()
		f.members = append(f.members, m)
	}
	f.a = f.members[0]
	f.b = f.members[1]
	time.Sleep(2 * time.Second)
	return f
}

// stopConnecting prepares the end of a test. Close would wait for a mutex while a subscription connects,
// and that stops virtual time. With a short timeout, a subscription keeps connecting, so its attempts
// must take no time.
func (l *virtualLink) stopConnecting() {
	l.refusing.Store(true)
	l.hung.Store(false)
	time.Sleep(time.Minute)
}

func (f *distantFleet) wantNoWarning(t *testing.T) {
	t.Helper()
	if log := f.log.String(); log != "" {
		t.Errorf("a Redis that never failed caused warnings:\n%s", log)
	}
}

// A regular read at a random time could take the only new connection away from the flight.
func TestDistant_RenewalOnNewConnectionsIsShared(t *testing.T) {
	withDistantFleet(t, longRoundTrip, redis.Options{}.WithoutResync(), func(t *testing.T, f *distantFleet) {
		p := &fakeProvider{}
		e := mustFill(t, f.a, backend.Stamp{}, p.fill)
		mustFill(t, f.b, backend.Stamp{}, p.fill)
		for range 3 {
			time.Sleep(100 * time.Second)
			f.link.breakConns()
			renewed := mustFill(t, f.a, e.Stamp, p.fill)
			mustFill(t, f.b, e.Stamp, p.fill)
			e = renewed
		}
		p.wantCalls(t, 4)
		f.wantNoWarning(t)
	})
}

// The provider responds while the first renewal of the lock is using a connection.
func TestDistant_TransferAfterAQuietPeriodSharesItsToken(t *testing.T) {
	withDistantFleet(t, longRoundTrip, redis.Options{}, func(t *testing.T, f *distantFleet) {
		time.Sleep(5 * time.Minute)
		p := &fakeProvider{delay: time.Second + longRoundTrip/2}
		mustFill(t, f.a, backend.Stamp{}, p.fill)
		mustFill(t, f.b, backend.Stamp{}, p.fill)
		p.wantCalls(t, 1)
		f.wantNoWarning(t)
	})
}

// awaitPings returns while the next pings are under way.
func (l *virtualLink) awaitPings(t *testing.T) {
	before := l.pings.Load()
	for began := time.Now(); l.pings.Load() == before; time.Sleep(l.roundTrip / 5) {
		if time.Since(began) > time.Minute {
			t.Error("no ping")
			return
		}
	}
	synctest.Wait()
}

// Both members have started together, so their pings are due at the same time.
func TestDistant_TokenThatArrivesWhenPingsAreDueIsShared(t *testing.T) {
	withDistantFleet(t, longRoundTrip, redis.Options{}.WithoutResync(), func(t *testing.T, f *distantFleet) {
		time.Sleep(time.Minute)
		f.link.awaitPings(t)
		time.Sleep(14500 * time.Millisecond) // The pings are 15 s apart.
		p := &fakeProvider{}
		mustFill(t, f.a, backend.Stamp{}, func(ctx context.Context) (backend.Seal, error) {
			f.link.awaitPings(t)
			return p.fill(ctx)
		})
		mustFill(t, f.b, backend.Stamp{}, p.fill)
		p.wantCalls(t, 1)
		f.wantNoWarning(t)
	})
}

func TestDistant_TransferDuringThePingsOpensNoConnection(t *testing.T) {
	withDistantFleet(t, longRoundTrip, redis.Options{}, func(t *testing.T, f *distantFleet) {
		time.Sleep(time.Minute)
		f.link.awaitPings(t)
		mustFill(t, f.a, backend.Stamp{}, (&fakeProvider{}).fill)
		f.wantNoWarning(t)
	})
}

func TestDistant_NearbyServerKeepsTwoConnectionsForEachMember(t *testing.T) {
	withDistantFleet(t, 10*time.Millisecond, redis.Options{}, func(t *testing.T, f *distantFleet) {
		time.Sleep(3 * time.Minute)
		if n := f.link.open.Load(); n != 4 {
			t.Errorf("two idle members have %d connections", n)
		}
	})
}

func TestDistant_HangingRenewalDoesNotDelayATransfer(t *testing.T) {
	withDistantFleet(t, longRoundTrip, redis.Options{}, func(t *testing.T, f *distantFleet) {
		p := &fakeProvider{}
		e := mustFill(t, f.a, backend.Stamp{}, p.fill)
		f.link.hung.Store(true)
		var renewal sync.WaitGroup
		defer renewal.Wait()
		renewal.Go(func() { _, _ = f.a.Fill(t.Context(), key, backend.Want{Stale: e.Stamp, Patient: true}, p.fill) })
		synctest.Wait()
		began := time.Now()
		mustReplace(t, f.a, rejectedBy(e.Stamp, serverX), p.fill)
		if took := time.Since(began); took > 500*time.Millisecond {
			t.Errorf("took %v, want at most 0.5 s", took)
		}
	})
}

func TestDistant_ConfiguredTimeoutLimitsEveryOperation(t *testing.T) {
	withDistantFleet(t, longRoundTrip, redis.Options{ReadTimeout: 250 * time.Millisecond}, func(t *testing.T, f *distantFleet) {
		if _, reason, _ := f.a.State(); reason != "timeout" {
			t.Errorf("state %q, although a new connection takes longer than the timeout; log:\n%s", reason, f.log.String())
		}
	})
}

// delayedConn sends everything one round trip late.
type delayedConn struct{ net.Conn }

func (c delayedConn) Write(b []byte) (int, error) {
	<-time.After(longRoundTrip)
	return c.Conn.Write(b)
}

// This test runs in real time, because go-redis holds mutexes while it discovers servers, which would
// stop virtual time. A busy machine can exceed the default timeouts, so a member gets several tries.
func TestDistant_DiscoveredServersAreReachedAtTheFirstAttempt(t *testing.T) {
	t.Parallel()
	for mode, start := range map[string]func(t *testing.T) *redistest.Server{
		redis.ModeSentinel: func(t *testing.T) *redistest.Server {
			return redistest.StartSentinel(t, "sentinel monitor main "+strings.Replace(redistest.Start(t).Addr, ":", " ", 1)+" 1")
		},
		redis.ModeCluster: func(t *testing.T) *redistest.Server {
			return redistest.StartCluster(t, 1, 0)[0]
		},
	} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			cfg := defaultConfigFor(start(t))
			cfg.Options.Mode = mode
			cfg.Options.MasterName = "main"
			cfg.Options.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
				<-time.After(longRoundTrip)
				conn, err := new(net.Dialer).DialContext(ctx, network, addr)
				if err != nil {
					return nil, err
				}
				return delayedConn{conn}, nil
			}
			eventually(t, func() error {
				m := newMember(t, cfg)
				defer m.Close(t.Context())
				found := m.Inspect(t.Context())
				if !found.Usable {
					return errors.New(found.Reason)
				}
				_, err := m.Delete(t.Context(), key) // This has only the time of a transfer's operation.
				return err
			})
		})
	}
}
