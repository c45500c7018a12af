package cluster

import (
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/testkit/roguepeer"
)

// lies are what a thief of the secret gossips about a member.
var lies = map[string]func(m Member) roguepeer.Lie{
	"it is gone": func(m Member) roguepeer.Lie { return roguepeer.Gone(m.ID) },
	"it is elsewhere": func(m Member) roguepeer.Lie {
		return roguepeer.Is(m.ID, netip.MustParseAddrPort("10.0.9.9:7946"), m.Meta.encode())
	},
	"it has no credentials": func(m Member) roguepeer.Lie {
		return roguepeer.Is(m.ID, m.Addr, Meta{Name: m.Name, ProtocolMin: 1, ProtocolMax: 1}.encode())
	},
}

// lie has a thief gossip about all nodes to all nodes, until the returned function is
// called.
func (l *lab) lie(what ...string) (end func()) {
	l.t.Helper()
	at := netip.MustParseAddrPort("10.0.8.8:7946")
	conn, err := l.net.Host(at.Addr().String()).ListenPacket(l.t.Context(), at)
	if err != nil {
		l.t.Fatal(err)
	}
	thief, err := roguepeer.New(conn, secret(1), "default")
	if err != nil {
		l.t.Fatal(err)
	}
	var to []netip.AddrPort
	var all []roguepeer.Lie
	for _, c := range l.nodes {
		to = append(to, c.Addr())
		for _, name := range what {
			all = append(all, lies[name](c.Self()))
		}
	}
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		thief.Repeat(stop, to, all...)
	}()
	return func() {
		close(stop)
		<-done
		_ = conn.Close()
	}
}

// wrongViews looks for a minute at whom each node has in the order of a key, and
// counts where somebody is missing.
func wrongViews(nodes []*Cluster) (wrong, all int) {
	for range 240 {
		time.Sleep(250 * time.Millisecond)
		for _, c := range nodes {
			all++
			if order := c.Order(keyOf(1)); len(order) != len(nodes) || !order[len(nodes)-1].Proven(keyOf(1)) {
				wrong++
			}
		}
	}
	return wrong, all
}

func TestThief_CannotSayOfAMemberWhatItDoesNotSayItself(t *testing.T) {
	all := [][]string{{"it is gone"}, {"it is elsewhere"}, {"it has no credentials"}, {"it is gone", "it is elsewhere", "it has no credentials"}}
	for _, what := range all {
		t.Run(fmt.Sprint(what), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLab(t)
				nodes := l.fleet(5)
				defer l.end()
				within(t, 5*time.Second, func() error { return see(5, nodes...) })
				defer l.lie(what...)()
				if wrong, all := wrongViews(nodes); wrong > 0 {
					t.Errorf("%d of %d views are wrong", wrong, all)
				}
				l.net.Host(ip(4)) // a crash is still seen
				within(t, 15*time.Second, func() error {
					for _, c := range nodes[:4] {
						if n := len(c.Order(keyOf(1))); n != 4 {
							return fmt.Errorf("%s has %d in the order", c.Self().Name, n)
						}
					}
					return nil
				})
			})
		})
	}
}

// TestThief_CannotKeepNewcomersOut: the thief says that they are gone before anybody
// has heard of them.
func TestThief_CannotKeepNewcomersOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		old := l.fleet(3)
		defer l.end()
		within(t, 5*time.Second, func() error { return see(3, old...) })
		l.start(3)
		l.start(4)
		defer l.lie("it is gone")()
		within(t, 15*time.Second, func() error { return see(5, l.nodes...) })
		if wrong, all := wrongViews(l.nodes); wrong > 0 {
			t.Errorf("%d of %d views are wrong", wrong, all)
		}
	})
}

// TestThief_CannotHideWhoAnswers: nodes that were told to be gone until their incarnation
// began again at 0 are nobody to a newcomer's memberlist. It still has who answers.
func TestThief_CannotHideWhoAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		nodes := l.fleet(2, func(cfg *Config) { cfg.Peers = nil })
		defer l.end()
		c, err := nodes[1].transport.DialTimeout(nodes[0].Addr().String(), time.Second)
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Close(); err != nil { // without a word of gossip
			t.Fatal(err)
		}
		within(t, 5*time.Second, func() error { return see(2, nodes...) })
	})
}

func FuzzIntroduction(f *testing.F) {
	self := Member{ID: newID(), Addr: netip.MustParseAddrPort("10.0.0.1:7946"), Meta: Meta{Name: "a", ProtocolMin: 1, ProtocolMax: 1}}
	f.Add(self.introduction())
	f.Add("10.0.0.1:7946 ")
	f.Fuzz(func(t *testing.T, s string) {
		m, err := parseIntroduction(self.ID, s)
		if err != nil {
			return
		}
		if again, err := parseIntroduction(m.ID, m.introduction()); err != nil || !again.same(m) {
			t.Errorf("%q: %+v became %+v, %v", s, m, again, err)
		}
	})
}
