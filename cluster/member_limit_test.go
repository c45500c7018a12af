package cluster

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/netip"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/testkit/waitfor"
)

// pushNodeState copies memberlist's unexported type of the same name.
type pushNodeState struct {
	Name        string
	Addr        []byte
	Port        uint16
	Meta        []byte
	Incarnation uint32
	State       memberlist.NodeStateType
	Vsn         []uint8
}

// pushPullWith returns a push/pull message that lists invented members with these ids.
func pushPullWith(t testing.TB, ids []string, meta []byte, change func(*pushNodeState)) []byte {
	t.Helper()
	b := bytes.NewBuffer(encodeMessage(t, msgPushPull, pushPullHeader{Nodes: len(ids)}))
	enc := codec.NewEncoder(b, &codec.MsgpackHandle{})
	for i, id := range ids {
		n := pushNodeState{
			Name: id, Addr: binary.BigEndian.AppendUint32(nil, 10<<24|9<<16|uint32(i)), Port: 7946,
			Meta: meta, Incarnation: 1, State: memberlist.StateAlive, Vsn: []uint8{1, 5, 2, 0, 0, 0},
		}
		if change != nil {
			change(&n)
		}
		if err := enc.Encode(&n); err != nil {
			t.Fatal(err)
		}
	}
	return b.Bytes()
}

func randomIDs(n int) []string {
	ids := make([]string, n)
	for i := range ids {
		ids[i] = newID()
	}
	return ids
}

// countKnownIDs returns how many ids a node's memberlist has in memory, including departed members.
// A push/pull exchange lists all of them.
func (r *rogueClient) countKnownIDs(ctx context.Context, of *Cluster) int {
	r.fleet.t.Helper()
	raw, err := r.fleet.hosts[0].Dial(ctx, of.Addr())
	if err != nil {
		r.fleet.t.Fatal(err)
	}
	defer func() { _ = raw.Close() }()
	c := tls.Client(raw, clientTLS(r.keyRing, alpnGossip))
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	var header pushPullHeader
	kind := make([]byte, 1)
	_, err = c.Write(encodeMessage(r.fleet.t, msgPushPull, pushPullHeader{}))
	if err == nil {
		_, err = io.ReadFull(c, kind)
	}
	if err == nil && kind[0] == msgPushPull {
		err = codec.NewDecoder(c, &codec.MsgpackHandle{}).Decode(&header)
	}
	if err != nil {
		r.fleet.t.Fatal(err)
	}
	return header.Nodes
}

// Without the limit, 102,000 invented members cost 240 MiB and 43 s of processor time.
func TestMemberLimit_BoundsInventedMembersAndLogsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		var log logtest.Buffer
		reg := prometheus.NewRegistry()
		c := fleet.startNode(0, func(c *Config) { c.Log, c.Registerer = log.Logger(slog.LevelInfo), reg })
		defer fleet.closeAll()
		rogue := newRogueClient(t, fleet)
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		for range 3 {
			exchange := pushPullWith(t, randomIDs(maxNodes), c.Self().Meta.encode(), nil)
			if _, err := rogue.sendStream(t.Context(), c, exchange); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		if n, held := len(c.Members()), rogue.countKnownIDs(t.Context(), c); n != maxMembers || held != n {
			t.Errorf("%d members, %d remembered, want %d", n, held, maxMembers)
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		grown := int64(after.HeapAlloc) - int64(before.HeapAlloc)
		t.Logf("%d KiB for %d members", grown>>10, maxMembers)
		if grown > 16<<20 {
			t.Errorf("%d MiB for %d members", grown>>20, maxMembers)
		}
		want := 3*maxNodes - (maxMembers - 1)
		if got := int(testutil.ToFloat64(c.metrics.refusedMembers.WithLabelValues(refusedLimit))); got < want {
			t.Errorf("%d counted, want %d", got, want)
		}
		if c.Status().Refused["refused member limit"] == 0 {
			t.Error("Status does not show the refused members")
		}
		if n := log.CountLines("the fleet has reached its size limit"); n != 1 {
			t.Errorf("%d lines of log:\n%s", n, log.String())
		}
	})
}

// Invented members fill every slot. Half of them copy another member's credential proof, and half
// set AllKeys. Members that have the credential must still be admitted, and must come first in the
// key's order.
func TestMemberLimit_AdmitsMembersWithACredential(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		c := fleet.startNode(0)
		defer fleet.closeAll()
		meta := c.Self().Meta
		copiedProof, allKeysFlag := meta.encode(), meta.withProofs(manyProofs(maxCredentialProofs+1)).encode()
		rogue := newRogueClient(t, fleet)
		ids := randomIDs(maxMembers)
		for i, meta := range [][]byte{copiedProof, allKeysFlag} {
			exchange := pushPullWith(t, ids[i*maxMembers/2:(i+1)*maxMembers/2], meta, nil)
			if _, err := rogue.sendStream(t.Context(), c, exchange); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		if n := len(c.Members()); n != maxMembers {
			t.Fatalf("%d members, want all invented ones", n)
		}
		if n := len(c.Order(testKey(1))); n != 1+maxMembers/2-1 {
			t.Errorf("%d in the order, want this node and the members that set AllKeys", n)
		}
		others := []*Cluster{fleet.startNode(1), fleet.startNode(2)}
		waitfor.Success(t, time.Minute, func() error {
			for _, node := range append(others, c) {
				order := node.Order(testKey(1))
				for i := range 3 {
					if len(order) < 3 || !order[i].isProven(testKey(1)) {
						return fmt.Errorf("%s: position %d of the order is not a real member", node.Self().Name, i)
					}
				}
			}
			return nil
		})
	})
}

// memberlist keeps departed members in memory for a while, so they must count towards the limit.
func TestMemberLimit_CountsDepartedMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		c := fleet.startNode(0)
		defer fleet.closeAll()
		rogue := newRogueClient(t, fleet)
		meta := c.Self().Meta.encode()
		maxKnown := 0
		for range 8 {
			ids := randomIDs(maxMembers)
			for _, change := range []func(*pushNodeState){
				func(n *pushNodeState) { n.Incarnation = 0 }, // memberlist stores these as dead, without an event.
				nil,
				func(n *pushNodeState) { n.State = memberlist.StateLeft },
			} {
				if _, err := rogue.sendStream(t.Context(), c, pushPullWith(t, ids, meta, change)); err != nil {
					t.Fatal(err)
				}
				maxKnown = max(maxKnown, rogue.countKnownIDs(t.Context(), c))
			}
			time.Sleep(10 * time.Second)
		}
		if maxKnown > maxMembers {
			t.Errorf("%d remembered, want at most %d", maxKnown, maxMembers)
		}
	})
}

func TestMemberLimit_FreesTheSlotsOfDepartedMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		c := fleet.startNode(0)
		defer fleet.closeAll()
		rogue := newRogueClient(t, fleet)
		ids, meta := randomIDs(maxMembers), c.Self().Meta.encode()
		for _, change := range []func(*pushNodeState){nil, func(n *pushNodeState) { n.State = memberlist.StateLeft }} {
			if _, err := rogue.sendStream(t.Context(), c, pushPullWith(t, ids, meta, change)); err != nil {
				t.Fatal(err)
			}
		}
		other := fleet.startNode(1, func(c *Config) { c.MAC = noCredentials })
		time.Sleep(time.Minute)
		if err := checkMemberCount(1, c); err != nil {
			t.Error(err)
		}
		waitfor.Success(t, 30*time.Minute, func() error { return checkMemberCount(2, c, other) })
	})
}

func TestSnapshot_BatchesAFloodOfChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		c := fleet.startNode(0)
		defer fleet.closeAll()
		time.Sleep(time.Second)
		const floodDuration = time.Second
		go func() {
			for n := range int(floodDuration / time.Millisecond) {
				addr := netip.AddrFrom4([4]byte{10, 9, byte(n >> 8), byte(n)})
				c.table.storeGossip(Member{ID: newID(), Addr: netip.AddrPortFrom(addr, 7946), Meta: c.Self().Meta})
				time.Sleep(time.Millisecond)
			}
		}()
		rebuilt := 0
		for over := time.After(2 * floodDuration); over != nil; {
			select {
			case <-c.Changed():
				rebuilt++
			case <-over:
				over = nil
			}
		}
		if n := len(c.Members()); n < 900 || rebuilt > 100 {
			t.Errorf("%d rebuilds for %d members", rebuilt, n)
		}
		t.Logf("%d rebuilds", rebuilt)
	})
}

// A peer with the gossip secret tells every node that every other node has left. Each member
// confirms directly that it is alive, so no node loses a member. (The highest possible incarnation
// cannot be refuted: security.md, The gossip secret without a client secret).
func TestRoguePeer_ForgedLeavesInExchangesRemoveNoMember(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, incarnation := range []uint32{5, 1 << 20, math.MaxUint32 - 1} {
		synctest.Test(t, func(t *testing.T) {
			fleet := newTestFleet(t)
			nodes := fleet.startNodes(4)
			defer fleet.closeAll()
			waitfor.Success(t, 10*time.Second, func() error { return checkMemberCount(4, nodes...) })
			rogue := newRogueClient(t, fleet)
			for range 20 {
				for _, to := range nodes {
					for _, of := range nodes {
						exchange := pushPullWith(t, []string{of.Self().ID}, of.Self().Meta.encode(), func(n *pushNodeState) {
							n.State, n.Incarnation = memberlist.StateLeft, incarnation
						})
						if _, err := rogue.sendStream(t.Context(), to, exchange); of != to && err != nil {
							t.Fatal(err)
						}
					}
				}
				time.Sleep(time.Second)
				if err := checkMemberCount(4, nodes...); err != nil {
					t.Errorf("incarnation %d: %v", incarnation, err)
				}
			}
		})
	}
}
