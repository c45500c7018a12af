package cluster

import (
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// departedMembers remembers the last addresses of members that have left or failed, so that they
// can be joined again.
type departedMembers struct {
	mu       sync.Mutex
	lastSeen map[netip.AddrPort]departure
}

// departure records which member left an address, and when.
type departure struct {
	name string
	note string
	at   time.Time
}

const (
	maxDeparted         = 256 // number of addresses kept
	departedRetention   = 24 * time.Hour
	departedRetryAlways = time.Hour // after this, only one round in six tries the address
)

// add records the address of a departed member. Beyond maxDeparted, the oldest addresses are
// dropped.
func (d *departedMembers) add(m Member) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lastSeen == nil {
		d.lastSeen = make(map[netip.AddrPort]departure)
	}
	d.lastSeen[m.Addr] = departure{m.Name, m.Meta.Note, time.Now()}
	for len(d.lastSeen) > maxDeparted {
		oldest := slices.MinFunc(slices.Collect(maps.Keys(d.lastSeen)), func(a, b netip.AddrPort) int {
			return d.lastSeen[a].at.Compare(d.lastSeen[b].at)
		})
		delete(d.lastSeen, oldest)
	}
}

// addrsToRetry returns the addresses that members had in the past day. If another machine has taken
// over such an address, authentication fails and no harm is done.
func (d *departedMembers) addrsToRetry() (addrs []netip.AddrPort) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for addr, last := range d.lastSeen {
		switch age := time.Since(last.at); {
		case age > departedRetention:
			delete(d.lastSeen, addr)
		case age < departedRetryAlways || rand.IntN(6) == 0: //nolint:gosec // The randomness only spreads load.
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// lostStatus returns the remembered addresses at which there is no current member.
func (d *departedMembers) lostStatus(members []Member) (list []LostStatus) {
	here := make(map[netip.AddrPort]bool, len(members))
	for _, m := range members {
		here[m.Addr] = true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for addr, last := range d.lastSeen {
		if !here[addr] {
			list = append(list, LostStatus{Addr: addr.String(), Since: int(time.Since(last.at).Seconds()), Name: last.name, Note: last.note})
		}
	}
	return list
}
