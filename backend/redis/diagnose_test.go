package redis_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/testkit/redistest"
)

func TestState_RecognizesASentinelsPort(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t)
	sentinel := redistest.StartSentinel(t, "sentinel monitor main "+strings.Replace(primary.Addr, ":", " ", 1)+" 1")
	for name, change := range map[string]func(*redis.Options){
		"single":           func(*redis.Options) {},
		"another database": func(o *redis.Options) { o.DB = 3 },
		"cluster":          func(o *redis.Options) { o.Mode = redis.ModeCluster },
	} {
		t.Run(name, func(t *testing.T) {
			cfg := configFor(sentinel)
			change(&cfg.Options)
			m := newMember(t, cfg)
			mustFill(t, m, backend.Stamp{}, new(fakeProvider).fill)
			reason := m.Inspect(t.Context()).Reason
			if hint := redis.Hint(reason); !strings.Contains(hint, "set Mode to sentinel") || strings.Contains(hint, "ACL") {
				t.Errorf("reason %q, hint %q", reason, hint)
			}

			// Following the advice works.
			cfg.Options.Mode, cfg.Options.MasterName = redis.ModeSentinel, "main"
			if found := newMember(t, cfg).Inspect(t.Context()); !found.Usable {
				t.Errorf("with Mode sentinel: %q", found.Reason)
			}
		})
	}
}

func TestAdvice_NamesTheAddressThatSentinelsAnnounce(t *testing.T) {
	t.Parallel()
	primary := net.JoinHostPort("127.0.0.1", redistest.FreePort(t))
	sentinel := redistest.StartSentinel(t, "sentinel monitor main "+strings.Replace(primary, ":", " ", 1)+" 1")
	for name, fail := range map[string]func(context.Context) error{
		"refused": func(context.Context) error { return &net.OpError{Op: "dial", Err: errors.New("connection refused")} },
		"dropped": func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := defaultConfigFor(sentinel)
			cfg.Options.Mode, cfg.Options.MasterName = redis.ModeSentinel, "main"
			cfg.Options.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if addr == primary {
					return nil, fail(ctx)
				}
				return new(net.Dialer).DialContext(ctx, network, addr)
			}
			m := newMember(t, cfg)
			eventually(t, func() error {
				advice := m.Advice(m.Inspect(t.Context()).Reason)
				return errorUnless(strings.Contains(advice, primary) && !strings.Contains(advice, sentinel.Addr), advice)
			})
		})
	}
}

// hangUpConn loses its connection at a command. twemproxy does that at each command that it does not
// know, which includes HELLO (redis/go-redis#2616).
type hangUpConn struct {
	net.Conn
	command string
}

func (c hangUpConn) Write(b []byte) (int, error) {
	if strings.Contains(string(b), c.command) {
		return len(b), c.Conn.(*net.TCPConn).CloseWrite() // Redis then closes its side without a reply.
	}
	return c.Conn.Write(b)
}

func TestState_RecognizesAProxyThatHangsUpAtHello(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		mode, password, hangsUpAt, want string
	}{
		"twemproxy":                    {redis.ModeSingle, "", "hello", "proxy"},
		"twemproxy with a password":    {redis.ModeSingle, "canary", "hello", "proxy"},
		"twemproxy as a cluster":       {redis.ModeCluster, "", "hello", "proxy"},
		"a balancer without backends":  {redis.ModeSingle, "", "\r\n", "unreachable"},
		"a hang-up at another command": {redis.ModeSingle, "", "eval", "unreachable"},
	} {
		t.Run(name, func(t *testing.T) {
			server := redistest.Start(t)
			server.Do("CONFIG", "SET", "requirepass", c.password)
			cfg := withGenerousTimeouts(configFor(server))
			cfg.Options.Mode = c.mode
			cfg.Options.Password = redis.NewSecret(c.password)
			cfg.Options.Dial = func(ctx context.Context, _, _ string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, "tcp", server.Addr)
				if err != nil {
					return nil, err
				}
				return hangUpConn{conn, c.hangsUpAt}, nil
			}
			m := newMember(t, cfg)
			mustFill(t, m, backend.Stamp{}, new(fakeProvider).fill)
			if reason := m.Inspect(t.Context()).Reason; reason != c.want {
				t.Errorf("reason %q, want %q", reason, c.want)
			}
		})
	}
}

// A managed Redis that waits for TLS never responds to plain text, so the only symptom is a timeout.
func TestHint_ForATimeoutSaysToTurnOnSSL(t *testing.T) {
	if hint := redis.Hint("timeout"); !strings.Contains(hint, "Redis.SSL to true") {
		t.Errorf("got %q", hint)
	}
}
