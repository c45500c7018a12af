package cluster

import (
	"maps"
	"slices"
	"strconv"

	"github.com/cespare/xxhash/v2"
)

// pointsPerMember is the number of virtual nodes that each member has on the hash ring. With 128,
// the most loaded of 50 members leads about a quarter more keys than the mean.
const pointsPerMember = 128

// hashRing implements the consistent hashing of golang/groupcache, extended to a full preference
// list, which the API calls an order. The first member clockwise from a key owns it, the second
// would own it without the first, and so on.
type hashRing struct {
	members []Member // sorted by descending ID
	points  []uint64 // hash<<32 | index of the member, sorted
	hash    func([]byte) uint32
}

// newHashRing returns the ring of these members. Their IDs must be distinct and of equal length.
func newHashRing(members []Member) hashRing { return hashRing{hash: ringHash}.withMembers(members) }

// withMembers returns a new ring for the given members. It reuses the points of members that are
// already on r. Those points stay sorted, so a change costs one pass over the ring, and only the
// new points need sorting.
//
// The ring must resolve collisions as groupcache does. If two points collide, groupcache keeps the
// member that was added last, which is the highest ID if members are added in ascending order. Here
// the lowest index wins, so members are indexed by descending ID.
func (r hashRing) withMembers(members []Member) hashRing {
	next := hashRing{
		members: slices.SortedFunc(slices.Values(members), func(a, b Member) int { return -compareIDs(a, b) }),
		points:  make([]uint64, 0, pointsPerMember*len(members)),
		hash:    r.hash,
	}
	added := make(map[string]int, len(members))
	for i, m := range next.members {
		added[m.ID] = i
	}
	newIndexes := make([]int, len(r.members)) // index in next; -1 if the member is gone
	for i, m := range r.members {
		newIndexes[i] = -1
		if n, ok := added[m.ID]; ok {
			newIndexes[i] = n
			delete(added, m.ID)
		}
	}
	for _, p := range r.points {
		if n := newIndexes[uint32(p)]; n >= 0 { //nolint:gosec // the low half is the index
			next.points = append(next.points, p>>32<<32|uint64(n)) //nolint:gosec // n counts members
		}
	}
	next.points = mergeSorted(next.points, next.pointsOf(added))
	return next
}

// pointsOf returns the sorted points of members, which maps IDs to indexes.
func (r hashRing) pointsOf(members map[string]int) []uint64 {
	list := make([]uint64, 0, pointsPerMember*len(members))
	var buf []byte
	for id, n := range members {
		for p := range pointsPerMember {
			buf = append(strconv.AppendInt(buf[:0], int64(p), 10), id...)
			list = append(list, uint64(r.hash(buf))<<32|uint64(n)) //nolint:gosec // n counts members
		}
	}
	slices.Sort(list)
	return list
}

// mergeSorted merges the sorted slice more into the sorted slice list, reusing the storage of list.
func mergeSorted(list, more []uint64) []uint64 {
	i, j := len(list)-1, len(more)-1
	list = append(list, more...)
	for k := len(list) - 1; j >= 0; k-- {
		if i >= 0 && list[i] > more[j] {
			list[k] = list[i]
			i--
		} else {
			list[k] = more[j]
			j--
		}
	}
	return list
}

// ringHash is xxhash64 folded to the 32 bits that groupcache's ring uses.
func ringHash(b []byte) uint32 {
	h := xxhash.Sum64(b)
	return uint32(h>>32) ^ uint32(h) //nolint:gosec // The truncation is intended.
}

// numTiers is the number of tiers in a key's order. From first to last they are:
//   - members that prove the key's credential;
//   - members that set AllKeys and prove another of our credentials;
//   - members that set AllKeys and prove nothing.
const numTiers = 3

// orderTier returns the member's tier in the order of key. It returns false if the member is not in
// that order.
func (m Member) orderTier(key string) (int, bool) {
	switch {
	case m.proven[key]:
		return 0, true
	case m.Meta.AllKeys && m.Vouched():
		return 1, true
	default:
		return 2, m.Meta.AllKeys
	}
}

// preferenceList returns the members that may be configured for key, sorted by tier and, within a
// tier, by their position on the ring.
func (r hashRing) preferenceList(key string) []Member {
	var order [numTiers][]Member
	seen, remaining := make([]bool, len(r.members)), len(r.members)
	start, _ := slices.BinarySearch(r.points, uint64(r.hash([]byte(key)))<<32)
	for i := range r.points {
		if remaining == 0 {
			break
		}
		index := uint32(r.points[(start+i)%len(r.points)]) //nolint:gosec // the low half is the index
		if m := r.members[index]; !seen[index] {
			seen[index] = true
			remaining--
			if t, ok := m.orderTier(key); ok {
				order[t] = append(order[t], m)
			}
		}
	}
	return slices.Concat(order[:]...)
}

// memberSnapshot is an immutable view of the membership at one moment.
type memberSnapshot struct {
	members []Member // sorted by ascending ID, including this node
	byID    map[string]Member
	ring    hashRing
	orders  map[string][]Member // precomputed for the configured keys
	changes uint64              // number of memberTable changes that it includes
	changed chan struct{}       // closed when a newer snapshot has replaced this one
}

// newSnapshot builds a snapshot, reusing what it can of the previous ring.
func newSnapshot(before hashRing, members map[string]Member, keys []string) *memberSnapshot {
	s := &memberSnapshot{
		members: slices.SortedFunc(maps.Values(members), compareIDs),
		byID:    maps.Clone(members),
		orders:  make(map[string][]Member, len(keys)),
		changed: make(chan struct{}),
	}
	s.ring = before.withMembers(s.members)
	for _, k := range keys {
		s.orders[k] = s.ring.preferenceList(k)
	}
	return s
}

// preferenceList returns the order of a key. For a configured key it costs only a map lookup.
func (s *memberSnapshot) preferenceList(key string) []Member {
	if o, ok := s.orders[key]; ok {
		return o
	}
	return s.ring.preferenceList(key)
}
