package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"orthanc-oauth/internal/testkit/waitfor"
)

// eventually waits in real time until ok returns nil. Real sockets do not work with virtual time.
func eventually(t *testing.T, ok func() error) {
	t.Helper()
	waitfor.Success(t, waitfor.HangTimeout, ok)
}

func startLoopbackNode(t *testing.T, peers ...string) *Cluster {
	t.Helper()
	c, err := New(Config{
		BindAddr: "127.0.0.1", AnyPort: true, Peers: peers, Secrets: [][]byte{testSecret(1)},
		Keys: []string{testKey(1)}, MAC: allCredentials, Handler: http.HandlerFunc(echoHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestReal_ThreeNodesOnLoopbackJoinRequestAndLeave(t *testing.T) {
	before := goleak.IgnoreCurrent()
	first := startLoopbackNode(t)
	second := startLoopbackNode(t, first.Addr().String())
	third := startLoopbackNode(t, fmt.Sprintf("localhost:%d", first.Addr().Port()), second.Addr().String())
	nodes := []*Cluster{first, second, third}
	eventually(t, func() error { return checkMemberCount(3, nodes...) })
	for i, from := range nodes {
		if err := postAndCheck(t.Context(), from, nodes[(i+1)%3], "x"); err != nil {
			t.Error(err)
		}
	}
	if err := third.Close(t.Context()); err != nil {
		t.Error(err)
	}
	eventually(t, func() error { return checkMemberCount(2, first, second) })
	if err := errors.Join(second.Close(t.Context()), first.Close(t.Context())); err != nil {
		t.Error(err)
	}
	// The goroutines that outlive memberlist's Shutdown end within its timeouts.
	eventually(t, func() error { return goleak.Find(before) })
}

// Orthanc must start even if another process has the port, and must join as soon as the port is
// free.
func TestReal_PortInUseIsTriedAgain(t *testing.T) {
	for name, take := range map[string]func(addr string) (io.Closer, error){
		"TCP": func(addr string) (io.Closer, error) { return new(net.ListenConfig).Listen(t.Context(), "tcp", addr) },
		"UDP": func(addr string) (io.Closer, error) {
			return new(net.ListenConfig).ListenPacket(t.Context(), "udp", addr)
		},
	} {
		t.Run(name, func(t *testing.T) {
			first := startLoopbackNode(t)
			probe := startLoopbackNode(t)
			port := int(probe.Addr().Port())
			if err := probe.Close(t.Context()); err != nil {
				t.Fatal(err)
			}
			taken, err := take(fmt.Sprintf("127.0.0.1:%d", port))
			if err != nil {
				t.Fatal(err)
			}
			defer taken.Close()
			cfg := Config{BindAddr: "127.0.0.1", MAC: allCredentials, BindPort: port, Peers: []string{first.Addr().String()}, Secrets: [][]byte{testSecret(1)}}
			c, err := New(cfg)
			if err == nil {
				err = c.Start()
			}
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close(context.WithoutCancel(t.Context()))
			if state, reason := c.Trouble(); state != StateUnbound || !strings.Contains(reason, "in use") || !strings.Contains(reason, fmt.Sprint(port)) {
				t.Errorf("%s: %s", state, reason)
			}
			c.SetKeys([]string{testKey(2)})
			eventually(t, func() error { // While it is alone, it leads its own keys.
				if got := c.Order(testKey(2)); len(got) != 1 || !got[0].Self {
					return fmt.Errorf("order while alone: %v", got)
				}
				return nil
			})
			_ = taken.Close()
			eventually(t, func() error {
				if state, reason := c.Trouble(); state != "" {
					return fmt.Errorf("%s: %s", state, reason)
				}
				return checkMemberCount(2, first, c)
			})
			if err := first.Ping(t.Context(), c.Self()); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestReal_ClosingWhileThePortIsInUse(t *testing.T) {
	first := startLoopbackNode(t)
	cfg := Config{BindAddr: "127.0.0.1", MAC: noCredentials, BindPort: int(first.Addr().Port()), Peers: []string{first.Addr().String()}, Secrets: [][]byte{testSecret(1)}}
	for _, start := range []bool{false, true} {
		c, err := New(cfg)
		if err == nil && start {
			err = c.Start()
		}
		if err == nil {
			err = c.Close(t.Context())
		}
		if err != nil {
			t.Error(err)
		}
	}
}
