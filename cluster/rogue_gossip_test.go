package cluster

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/testkit/roguepeer"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/testkit/waitfor"
)

// forgeries are the false messages that a rogue peer with the gossip secret can send about a
// member.
var forgeries = map[string]func(m Member) roguepeer.Message{
	"member has left": func(m Member) roguepeer.Message { return roguepeer.LeftMessage(m.ID) },
	"member has another address": func(m Member) roguepeer.Message {
		return roguepeer.AliveMessage(m.ID, netip.MustParseAddrPort("10.0.9.9:7946"), m.Meta.encode())
	},
	"member has no credentials": func(m Member) roguepeer.Message {
		return roguepeer.AliveMessage(m.ID, m.Addr, Meta{Name: m.Name, ProtocolMin: 1, ProtocolMax: 1}.encode())
	},
}

// startForging makes a rogue peer send these kinds of forgeries about all nodes to all nodes, until
// the returned function is called.
func (tf *testFleet) startForging(kinds ...string) (end func()) {
	tf.t.Helper()
	at := netip.MustParseAddrPort("10.0.8.8:7946")
	conn, err := tf.net.Host(at.Addr().String()).ListenPacket(tf.t.Context(), at)
	if err != nil {
		tf.t.Fatal(err)
	}
	rogue, err := roguepeer.New(conn, testSecret(1), "default")
	if err != nil {
		tf.t.Fatal(err)
	}
	var to []netip.AddrPort
	var all []roguepeer.Message
	for _, c := range tf.nodes {
		to = append(to, c.Addr())
		for _, name := range kinds {
			all = append(all, forgeries[name](c.Self()))
		}
	}
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		rogue.SendRepeatedly(stop, to, all...)
	}()
	return func() {
		close(stop)
		<-done
		_ = conn.Close()
	}
}

// countWrongViews samples each node's order of a key for a minute, and counts the samples in which
// a member is missing or unproven.
func countWrongViews(nodes []*Cluster) (wrong, all int) {
	for range 240 {
		time.Sleep(250 * time.Millisecond)
		for _, c := range nodes {
			all++
			if order := c.Order(testKey(1)); len(order) != len(nodes) || !order[len(nodes)-1].isProven(testKey(1)) {
				wrong++
			}
		}
	}
	return wrong, all
}

func TestRoguePeer_CannotOverrideAMembersOwnState(t *testing.T) {
	testenv.SkipIfShort(t)
	all := [][]string{{"member has left"}, {"member has another address"}, {"member has no credentials"}, {"member has left", "member has another address", "member has no credentials"}}
	for _, kinds := range all {
		t.Run(fmt.Sprint(kinds), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fleet := newTestFleet(t)
				nodes := fleet.startNodes(5)
				defer fleet.closeAll()
				waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(5, nodes...) })
				defer fleet.startForging(kinds...)()
				if wrong, all := countWrongViews(nodes); wrong > 0 {
					t.Errorf("%d of %d views are wrong", wrong, all)
				}
				fleet.net.Host(nodeIP(4)) // A real crash must still be detected.
				waitfor.Success(t, 15*time.Second, func() error {
					for _, c := range nodes[:4] {
						if n := len(c.Order(testKey(1))); n != 4 {
							return fmt.Errorf("%s has %d in the order", c.Self().Name, n)
						}
					}
					return nil
				})
			})
		})
	}
}

// If gossip wrongly reports two new members as down, each lists the other in its responses to pings.
func TestPing_SkipsANamedMemberThatTheNextSnapshotIncludes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		nodes := fleet.startNodes(2)
		defer fleet.closeAll()
		waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(2, nodes...) })
		c, responder := nodes[0], nodes[1].Self()
		for letter, isGossiped := range map[string]bool{"a": false, "b": true} {
			named := Member{ID: strings.Repeat(letter, len(responder.ID)), Addr: netip.MustParseAddrPort("10.0.9.9:7946")}
			if isGossiped {
				c.table.mu.Lock()
				c.table.gossiped[named.ID] = &named
				c.table.mu.Unlock()
			}
			c.applyPingResponse(responder.ID, responder.encodeHeader(), []string{named.ID + " " + named.Addr.String()})
			if isPinged := c.table.isVerifying(named.ID); isPinged == isGossiped {
				t.Errorf("announced by gossip: %v; pinged: %v", isGossiped, isPinged)
			}
		}
	})
}

// The rogue peer gossips that the new nodes have left before any member has discovered them.
func TestRoguePeer_CannotKeepNewcomersOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		old := fleet.startNodes(3)
		defer fleet.closeAll()
		waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(3, old...) })
		fleet.startNode(3)
		fleet.startNode(4)
		defer fleet.startForging("member has left")()
		waitfor.Success(t, 15*time.Second, func() error { return checkMemberCount(5, fleet.nodes...) })
		if wrong, all := countWrongViews(fleet.nodes); wrong > 0 {
			t.Errorf("%d of %d views are wrong", wrong, all)
		}
	})
}

// If forged messages make a node's incarnation number wrap around to 0, a newcomer's memberlist
// ignores that node. The newcomer must still add it as a member once it responds.
func TestRoguePeer_CannotHideAMemberThatResponds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		nodes := fleet.startNodes(2, func(cfg *Config) { cfg.Peers = nil })
		defer fleet.closeAll()
		c, err := nodes[1].transport.DialTimeout(nodes[0].Addr().String(), time.Second)
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Close(); err != nil { // No gossip has been exchanged.
			t.Fatal(err)
		}
		waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(2, nodes...) })
	})
}

func FuzzParseMemberHeader(f *testing.F) {
	self := Member{ID: newID(), Addr: netip.MustParseAddrPort("10.0.0.1:7946"), Meta: Meta{Name: "a", ProtocolMin: 1, ProtocolMax: 1}}
	f.Add(self.encodeHeader())
	f.Add("10.0.0.1:7946 ")
	f.Fuzz(func(t *testing.T, s string) {
		m, err := parseMemberFromPingHeader(self.ID, s)
		if err != nil {
			return
		}
		if again, err := parseMemberFromPingHeader(m.ID, m.encodeHeader()); err != nil || !again.sameAddrAndMeta(m) {
			t.Errorf("%q: %+v became %+v, %v", s, m, again, err)
		}
	})
}

// A rogue peer repeatedly gossips that every member has left, each time with an incarnation number
// that beats the member's last refutation.
func TestRoguePeer_RisingIncarnationsRemoveNoMember(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, every := range []time.Duration{100 * time.Millisecond, time.Second, 10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			fleet := newTestFleet(t)
			nodes := fleet.startNodes(5)
			defer fleet.closeAll()
			waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(5, nodes...) })
			at := netip.MustParseAddrPort("10.0.8.8:7946")
			conn, err := fleet.net.Host(at.Addr().String()).ListenPacket(fleet.t.Context(), at)
			if err != nil {
				t.Fatal(err)
			}
			rogue, err := roguepeer.New(conn, testSecret(1), "default")
			if err != nil {
				t.Fatal(err)
			}
			stop, done := make(chan struct{}), make(chan struct{})
			go func() {
				defer close(done)
				for n := uint32(1000); ; n += 5 {
					for _, of := range nodes {
						id := of.Self().ID
						b := encodeMessage(t, msgDead, struct {
							Incarnation uint32
							Node, From  string
						}{n, id, id})
						for _, to := range nodes {
							if to != of {
								_ = rogue.Send(to.Addr(), roguepeer.Message(b))
							}
						}
					}
					select {
					case <-stop:
						return
					case <-time.After(every):
					}
				}
			}()
			wrong, all := countWrongViews(nodes)
			if wrong > 0 {
				t.Errorf("every %v: %d of %d views are wrong", every, wrong, all)
			}
			close(stop)
			<-done
			_ = conn.Close()
			began := time.Now()
			waitfor.Success(t, 5*time.Minute, func() error { return checkMemberCount(5, nodes...) })
			t.Logf("whole after %v", time.Since(began))
		})
	}
}
