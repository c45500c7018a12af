//go:build chaos

package sim

import (
	"cmp"
	"fmt"
	"slices"
)

// checkGrant judges an acquisition at the moment the provider makes it. One that
// replaces what a server refuses by itself is due; whether too soon is a matter
// of the pace, and for the trail.
func (j *invariantChecker) checkGrant(g *tokenGrant) {
	reach := j.w.componentOf(g.requester)
	for _, old := range j.w.idp.grants {
		if old.key != g.key || old.revoked || old.deleted || old.reported || old.denied || j.w.now() >= earliestRefreshAt(old) {
			continue
		}
		if reason := j.redundancyReason(g.requester, old, reach); reason != "" {
			g.counted = true // and not again if it is lost
			j.extras = append(j.extras, extraAcquisition{g, j.w.now(), componentID(reach), reason})
			j.w.events.add(g.requester.String(), "%v is EXTRA in the component of n%d: %s", g, componentID(reach), reason)
			return
		}
	}
	j.w.events.add(g.requester.String(), "%v", g)
}

// redundancyReason says why an acquisition was not needed beside an older one.
func (j *invariantChecker) redundancyReason(requester *nodeInstance, old *tokenGrant, reach map[int]bool) string {
	for h := range old.holders {
		if !h.dead && reach[h.node.i] && h.node.pauses == 0 && j.canMeet(requester, h, reach) {
			return fmt.Sprintf("%v holds %v", h, old)
		}
	}
	switch {
	case old.inFlight && !old.requester.dead && reach[old.requester.node.i] && old.requester.node.pauses == 0 && j.canMeet(requester, old.requester, reach):
		return fmt.Sprintf("%v is on its way to %v", old, old.requester)
	case old.lost && !old.counted:
		old.counted = true
		return fmt.Sprintf("%v was lost", old)
	}
	return ""
}

// canMeet reports whether two who are in reach of each other can know it: they
// have met, or there is a node of the peer list that both find.
func (j *invariantChecker) canMeet(a, b *nodeInstance, reach map[int]bool) bool {
	if j.w.idp.recentlySingleToken(j.w.now()) && !j.hasMember(a, b) && !j.hasMember(b, a) {
		return false // each ends the other's token until they have met, again and again
	}
	seeds := len(j.w.seedAddresses())
	for i := range reach {
		if i < seeds && j.w.nodes[i].isReachable() {
			return true
		}
	}
	return j.hasMember(a, b) || j.hasMember(b, a)
}

// attributeExtras charges every extra acquisition to a fault, at most one of a key to
// each fault and component. Of the faults that cover it the one that ends first
// pays: no other choice could pay for more.
func (j *invariantChecker) attributeExtras() {
	charged := make(map[string]int)
	slices.SortStableFunc(j.extras, func(a, b extraAcquisition) int { return cmp.Compare(a.at, b.at) })
	for _, x := range j.extras {
		covering := j.faultsInEffect(x.at)
		if len(covering) == 0 {
			j.faultFreeExtras++
			j.addViolation(once, "%v at %v in quiet: %s", x.g, x.at, x.reason)
			continue
		}
		paid := false
		for _, f := range covering {
			payer := fmt.Sprintf("%p %d %d", f, x.g.key, x.component)
			if charged[payer] == 0 {
				charged[payer]++
				f.extras++
				paid = true
				j.perFault = max(j.perFault, 1)
				break
			}
		}
		if !paid {
			j.perFault = max(j.perFault, 2)
			j.addViolation(once, "%v at %v: %s; each of %d faults has cost one already, the first %v", x.g, x.at, x.reason, len(covering), covering[0])
		}
	}
}
