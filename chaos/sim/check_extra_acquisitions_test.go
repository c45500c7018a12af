//go:build chaos

package sim

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// checkGrant checks, at the moment of a grant, whether the acquisition was necessary. Replacing a
// token that a server has rejected always counts as necessary; the key's Trail checks the cooldown.
func (c *invariantChecker) checkGrant(g *tokenGrant) {
	if !g.requester.hasSecretOf(g) {
		c.w.events.add(g.requester.String(), "%v, for requests that began with the earlier secret, which is no longer shared", g)
		return
	}
	reach := c.w.componentOf(g.requester)
	for _, old := range c.w.idp.grants {
		if old.secret != g.secret || old.revoked || old.deleted || old.reported || old.denied || c.w.now() >= earliestRefreshAt(old) {
			continue
		}
		if reason, causedAt := c.redundancyReason(g.requester, old, reach); reason != "" {
			g.counted = true // do not count it again if it is lost
			c.extras = append(c.extras, extraAcquisition{g, causedAt, componentID(reach), reason})
			c.w.events.add(g.requester.String(), "%v is EXTRA in the component of n%d: %s", g, componentID(reach), reason)
			return
		}
	}
	c.w.events.add(g.requester.String(), "%v", g)
}

// redundancyReason explains why the older grant made a new acquisition by requester unnecessary, or
// returns "" if it did not. It also returns the time at which a fault must have been in effect.
//
// The replacement of a lost token is the cost of the crash, however late it comes: the protocol
// lets no instance ask while another waits up to 60 s for a silent provider.
func (c *invariantChecker) redundancyReason(requester *nodeInstance, old *tokenGrant, reach map[int]bool) (reason string, causedAt time.Duration) {
	for h := range old.holders {
		if !h.dead && reach[h.node.i] && h.node.pauses == 0 && c.canDiscoverEachOther(requester, h, reach) {
			return fmt.Sprintf("%v holds %v", h, old), c.w.now()
		}
	}
	switch {
	case old.inFlight && !old.requester.dead && old.requester.hasSecretOf(old) && reach[old.requester.node.i] && old.requester.node.pauses == 0 && c.canDiscoverEachOther(requester, old.requester, reach):
		return fmt.Sprintf("%v is on its way to %v", old, old.requester), c.w.now()
	case old.lost && !old.counted:
		old.counted = true
		return fmt.Sprintf("%v was lost", old), old.lostAt
	}
	return "", 0
}

// canDiscoverEachOther reports whether two instances that can reach each other are able to discover each other.
// They are if one already has the other as a member, or if both can reach a seed node.
func (c *invariantChecker) canDiscoverEachOther(a, b *nodeInstance, reach map[int]bool) bool {
	if c.w.idp.recentlySingleToken(c.w.now()) && !c.hasMember(a, b) && !c.hasMember(b, a) {
		return false // until they meet, each keeps revoking the other's token
	}
	seeds := len(c.w.seedAddresses())
	for i := range reach {
		if i < seeds && c.w.nodes[i].isReachable() {
			return true
		}
	}
	return c.hasMember(a, b) || c.hasMember(b, a)
}

// attributeExtras charges every extra acquisition to a fault, and records a violation if no fault
// can be charged. A fault can be charged once per key and component. Among the faults in effect,
// the one that ends first is charged, which leaves the others available for later acquisitions.
func (c *invariantChecker) attributeExtras() {
	charged := make(map[string]int)
	slices.SortStableFunc(c.extras, func(a, b extraAcquisition) int { return cmp.Compare(a.causedAt, b.causedAt) })
	for _, x := range c.extras {
		covering := c.faultsInEffect(x.causedAt)
		if len(covering) == 0 {
			c.faultFreeExtras++
			c.addViolation(once, "%v at %v without a fault: %s", x.g, x.g.grantedAt, x.reason)
			continue
		}
		paid := false
		for _, f := range covering {
			payer := fmt.Sprintf("%p %d %d", f, x.g.key, x.component)
			if charged[payer] == 0 {
				charged[payer]++
				f.extras++
				paid = true
				c.perFault = max(c.perFault, 1)
				break
			}
		}
		if !paid {
			c.perFault = max(c.perFault, 2)
			c.addViolation(once, "%v at %v: %s; each of %d faults has cost one already, the first %v", x.g, x.g.grantedAt, x.reason, len(covering), covering[0])
		}
	}
}
