package cluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/golang/groupcache/consistenthash"
)

// groupcacheOrder is the reference implementation of a key's order (its preference list): the owner
// of the key, then the owner on the ring without that member, and so on.
func groupcacheOrder(ids []string, hash consistenthash.Hash, key string) []string {
	ids = slices.Sorted(slices.Values(ids))
	var order []string
	for len(ids) > 0 {
		m := consistenthash.New(pointsPerMember, hash)
		m.Add(ids...)
		owner := m.Get(key)
		order = append(order, owner)
		ids = slices.DeleteFunc(ids, func(id string) bool { return id == owner })
	}
	return order
}

func membersOf(ids []string) []Member {
	list := make([]Member, len(ids))
	for i, id := range ids {
		list[i] = Member{ID: id, Meta: Meta{AllKeys: true}}
	}
	return list
}

func idsOf(members []Member) []string {
	list := make([]string, len(members))
	for i, m := range members {
		list[i] = m.ID
	}
	return list
}

func TestOrder_MatchesGroupcacheAsOwnersAreRemoved(t *testing.T) {
	for _, n := range []int{1, 2, 3, 10, 20} {
		ids := make([]string, n)
		for i := range ids {
			ids[i] = newID()
		}
		r := newHashRing(membersOf(ids))
		for k := range 10 {
			got, want := idsOf(r.preferenceList(testKey(k))), groupcacheOrder(ids, ringHash, testKey(k))
			if !slices.Equal(got, want) {
				t.Fatalf("%d members, key %d: %v, groupcache says %v", n, k, got, want)
			}
		}
	}
}

// Collisions of 32-bit hashes are too rare for a test, so it uses 8-bit hashes.
func TestOrder_CollisionsAreDecidedAsInGroupcache(t *testing.T) {
	coarse := func(b []byte) uint32 { return ringHash(b) & 0xff }
	for round := range 5 {
		ids := make([]string, 12)
		for i := range ids {
			ids[i] = newID()
		}
		r := hashRing{hash: coarse}.withMembers(membersOf(ids))
		for k := range 10 {
			got, want := idsOf(r.preferenceList(testKey(k))), groupcacheOrder(ids, coarse, testKey(k))
			if !slices.Equal(got, want) {
				t.Fatalf("round %d, key %d: %v, groupcache says %v", round, k, got, want)
			}
		}
	}
}

func TestOrder_OmitsMembersWithoutTheKey(t *testing.T) {
	members := membersOf([]string{newID(), newID(), newID(), newID(), newID()})
	all := newHashRing(members).preferenceList(testKey(1))
	without := all[1].ID
	for i := range members {
		if members[i].ID == without {
			members[i].Meta, members[i].proven = Meta{}, map[string]bool{testKey(2): true}
		}
	}
	got := idsOf(newHashRing(members).preferenceList(testKey(1)))
	want := slices.DeleteFunc(idsOf(all), func(id string) bool { return id == without })
	if !slices.Equal(got, want) {
		t.Fatalf("order %v, want %v", got, want)
	}
}

// Within each tier, the members keep their sequence on the ring.
func TestOrder_ProvenMembersPrecedeThoseWithAllKeys(t *testing.T) {
	ids := make([]string, 30)
	for i := range ids {
		ids[i] = newID()
	}
	members := membersOf(ids)
	var want [numTiers][]string
	for _, id := range idsOf(newHashRing(members).preferenceList(testKey(1))) {
		i := slices.Index(ids, id)
		switch t := i % numTiers; t {
		case 0:
			members[i].Meta, members[i].proven = Meta{}, map[string]bool{testKey(1): true}
		case 1:
			members[i].proven = map[string]bool{testKey(2): true}
		}
		want[i%numTiers] = append(want[i%numTiers], id)
	}
	if got := idsOf(newHashRing(members).preferenceList(testKey(1))); !slices.Equal(got, slices.Concat(want[:]...)) {
		t.Fatalf("order %v, want %v", got, want)
	}
}

func TestOrder_HandlesAnEmptyRingAndAnEmptyKey(t *testing.T) {
	if got := newHashRing(nil).preferenceList("x"); len(got) != 0 {
		t.Fatalf("order of an empty ring: %v", got)
	}
	if got := newHashRing(membersOf([]string{newID()})).preferenceList(""); len(got) != 1 {
		t.Fatalf("order of the empty key: %v", got)
	}
}

// Nodes that have seen different sequences of changes must end up with the same ring.
func TestHashRing_IncrementalUpdateEqualsARebuild(t *testing.T) {
	coarse := func(b []byte) uint32 { return ringHash(b) % 5000 } // points of different members collide
	r, ids := hashRing{hash: coarse}, []string(nil)
	for range 200 {
		for range rand.IntN(4) {
			ids = append(ids, newID())
		}
		rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
		ids = ids[:max(0, len(ids)-rand.IntN(4))]
		r = r.withMembers(membersOf(ids))
		if want := (hashRing{hash: coarse}).withMembers(membersOf(ids)); !slices.Equal(r.points, want.points) {
			t.Fatalf("%d members: the points differ", len(ids))
		}
	}
}

// BenchmarkChange measures the cost of adding a member. The size above maxMembers (1,024) shows
// what raising that limit would cost.
func BenchmarkChange(b *testing.B) {
	for _, n := range []int{10, 100, 1024, 10000} {
		members := make(map[string]Member, n)
		for range n {
			id := newID()
			members[id] = Member{ID: id, proven: map[string]bool{testKey(1): true}}
		}
		before := newSnapshot(newHashRing(nil), members, []string{testKey(1)})
		id := newID()
		members[id] = Member{ID: id, proven: map[string]bool{testKey(1): true}}
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			for b.Loop() {
				newSnapshot(before.ring, members, []string{testKey(1)})
			}
		})
	}
}
