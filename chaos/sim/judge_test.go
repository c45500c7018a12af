//go:build chaos

package sim

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/chaos/history"
)

// invariantName is a promise of testing.md.
type invariantName string

const (
	available invariantName = "Available" // a get succeeds while the provider or a live token is in reach
	unexpired invariantName = "Unexpired" // nothing is handed out past its hard expiry
	once      invariantName = "Once"      // none extra in quiet, one per fault and component
	backedOff invariantName = "Backoff"   // a refusal is honoured by all who were in reach of it
	monotone  invariantName = "Monotone"  // a node never goes back to an older live token
	converged invariantName = "Converged" // one ring and one entry, 30 s after the last fault
	leakless  invariantName = "Leakless"  // stops in time, leaves nothing running

	// By the trail of each key: see package history.
	unharmed invariantName = "Unharmed" // a server that takes a token is not harmed by one that does not
	replaced invariantName = "Replaced" // what was refused is not sent once something newer is there
	deleted  invariantName = "Deleted"  // what was deleted is not sent by who has learned of it
	unpaced  invariantName = "Unpaced"  // replacing what the provider stands by becomes no loop
	secret   invariantName = "Secret"   // no token's bytes in logs, nothing served that was never granted
)

type invariantViolation struct {
	invariant invariantName
	text      string
}

func (v invariantViolation) String() string { return fmt.Sprintf("%s: %s", v.invariant, v.text) }

// extraAcquisition is an acquisition that a fleet without faults would not have made.
type extraAcquisition struct {
	g         *tokenGrant
	at        time.Duration
	component int // of the component
	reason    string
}

// tokenRegression is an instance's way back to an older token while a newer one lives.
type tokenRegression struct {
	at       time.Duration
	in       *nodeInstance
	to       *fakeArchive
	old, new *tokenGrant
}

// providerRefusal is what the provider told one node, and who was in reach to hear it.
type providerRefusal struct {
	at              time.Duration
	minBackoff      time.Duration // the least that it asks for
	requester       *nodeInstance
	component       map[int]bool
	strict          bool // nothing but the provider was at fault
	providerOrdered bool // it holds for operators, too
}

// invariantChecker holds what happens against the invariants. The world's mutex guards it.
type invariantChecker struct {
	w                 *simWorld
	violations        []invariantViolation
	extras            []extraAcquisition
	byID              map[backend.ID]*tokenGrant
	lastRefusal       map[int]providerRefusal        // by key
	backoffUntil      map[int]time.Duration          // by key: a backoff may last until then
	backoffBound      map[int]time.Duration          // by key: the longest jitter that is due; backoffs are shared
	topologyChangedAt time.Duration                  // when last somebody's reach changed
	unreachableAt     time.Duration                  // when last nobody could reach the provider
	deniedAt          map[*fakeArchive]time.Duration // when last it refused by itself
	deleteStartedAt   map[int]time.Duration          // by key: when last a delete began
	regressions       []tokenRegression              // back to older tokens

	gets, failed, rejected int
	lost                   int // uploads that were refused and could not be sent again
	slowest                time.Duration
	perFault               int // most extras charged to one fault of one component
	faultFreeExtras        int // extras in quiet
}

func newInvariantChecker(w *simWorld) invariantChecker {
	return invariantChecker{
		w: w, byID: make(map[backend.ID]*tokenGrant), lastRefusal: make(map[int]providerRefusal), backoffUntil: make(map[int]time.Duration),
		backoffBound: make(map[int]time.Duration), deniedAt: make(map[*fakeArchive]time.Duration), deleteStartedAt: make(map[int]time.Duration),
	}
}

func (j *invariantChecker) addViolation(what invariantName, format string, args ...any) {
	v := invariantViolation{what, fmt.Sprintf(format, args...)}
	if !j.w.over {
		v.text = fmt.Sprintf("%.3f s: %s", j.w.now().Seconds(), v.text)
	}
	j.violations = append(j.violations, v)
	j.w.events.add("JUDGE", "VIOLATION %s", v)
}

func (j *invariantChecker) recordTopologyChange() {
	j.topologyChangedAt = j.w.now()
	j.w.topology.recordSnapshot()
}

// expiryMargin and earliestRefreshAt repeat protocol.md's text, not the code under test.
func expiryMargin(life time.Duration) time.Duration {
	return min(max(life/50, time.Second), time.Minute, life/4)
}

// earliestRefreshAt is the earliest time at which a node may think a grant due for renewal.
func earliestRefreshAt(g *tokenGrant) time.Duration {
	if g.repeated {
		return 0 // it is asked for again and again, in case there is a longer one
	}
	share := g.lifetime / 5
	if g.lifetime < time.Minute {
		share = g.lifetime / 3
	}
	return g.requestedAt + g.lifetime - min(5*time.Minute, share) - g.lifetime/20 - history.Hops
}

// usableUntil is when a grant may no longer be handed out. A provider that repeated
// it named a shorter life, with the margin of that.
func usableUntil(g *tokenGrant) time.Duration { return g.grantedAt + g.lifetime - g.margin }

// surelyValidUntil is until when every node takes a grant to live: it counts from when it
// began to ask, which a slow provider can make long before.
func surelyValidUntil(g *tokenGrant) time.Duration {
	return g.requestedAt + g.lifetime - g.margin - history.Hops
}

// recordStop notes what a death takes with it.
func (j *invariantChecker) recordStop(in *nodeInstance, how stopMode) {
	reach := j.w.componentOf(in)
	for _, g := range j.w.idp.grants {
		if _, held := g.holders[in]; !held && (!g.inFlight || g.requester != in) {
			continue
		}
		delete(g.holders, in)
		left := false
		for h := range g.holders {
			left = left || reach[h.node.i]
		}
		g.lost = how != leave && len(reach) > 1 && !left
	}
}

// recordFill sees the end of an instance's own acquisition.
func (w *simWorld) recordFill(in *nodeInstance, k int, a *fillAttempt, e backend.Entry, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		w.judge.recordRefusal(in, k, err)
		return
	}
	w.judge.backoffBound[k] = 0
	if g := a.grant; g != nil && !in.dead {
		g.id, g.gen = e.ID, max(g.gen, e.Gen)
		w.judge.byID[e.ID] = g
		w.records[k].recordArrival(in, g, e.Gen)
		w.judge.recordHolder(in, g)
	}
}

// longestTry is half of what a refusal may take to come: no pause is shorter.
const longestTry = backend.FlightBudget / 2

func (j *invariantChecker) recordRefusal(in *nodeInstance, k int, err error) {
	j.w.events.add(in.String(), "key %d refused: %v", k, err)
	var r *backend.Refusal
	if !errors.As(err, &r) || in.dead {
		return
	}
	now := j.w.now()
	pause := r.RetryAfter
	if pause <= 0 {
		j.backoffBound[k] = min(3*max(j.backoffBound[k], longestTry), backend.MaxBackoff)
		pause = j.backoffBound[k]
	}
	j.backoffBound[k] = max(j.backoffBound[k], min(pause, backend.MaxBackoff)) // the next jitter starts from it
	if r.Reach == backend.NoWay && (j.unreachableAt == 0 || j.unreachableAt+backend.FlightBudget < now) {
		return // others have ways of their own
	}
	j.backoffUntil[k] = max(j.backoffUntil[k], now+pause+time.Second)
	if !r.Own() {
		j.lastRefusal[k] = providerRefusal{
			at: now, minBackoff: cmp.Or(r.RetryAfter, backend.MinBackoff), requester: in,
			component: j.w.componentOf(in), strict: !j.fleetFaultAt(now), providerOrdered: r.Reach == backend.Word,
		}
	}
}

// refusalSpreadTime is how long it takes until everybody knows of a refusal.
const refusalSpreadTime = 3 * time.Second

// checkBackoff sees a request arrive at the provider.
func (j *invariantChecker) checkBackoff(in *nodeInstance, k int) {
	r, ok := j.lastRefusal[k]
	now := j.w.now()
	switch {
	case !ok, !r.strict, now < r.at+50*time.Millisecond+4*j.w.o.delay, now >= r.at+r.minBackoff-50*time.Millisecond:
	case !r.providerOrdered && j.deleteStartedAt[k] >= r.at: // whoever deletes goes past it, and ends it
	case in.startedAt > r.at, !r.component[in.node.i], j.fleetFaultBetween(r.at, r.at+refusalSpreadTime), j.clockJumped(now):
	default:
		j.addViolation(backedOff, "%v asks for key %d %v after %v was refused for %v", in, k, now-r.at, r.requester, r.minBackoff)
	}
}

// recordCopy sees an entry that a peer handed over.
func (w *simWorld) recordCopy(in *nodeInstance, e backend.Entry) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if g := w.judge.byID[e.ID]; g != nil && !in.dead {
		w.events.add(in.String(), "is handed %v as generation %d, %v left", g, e.Gen, e.TTL)
		g.gen = max(g.gen, e.Gen)
		w.records[g.key].recordArrival(in, g, e.Gen)
		w.judge.recordHolder(in, g)
	}
}

// recordHolder notes that an instance has a grant: of two that live the newer displaces
// the older, as every node picks the same winner.
func (j *invariantChecker) recordHolder(in *nodeInstance, g *tokenGrant) {
	for _, o := range j.w.idp.grants {
		if o == g || o.key != g.key || !o.holders[in] || o.revoked || o.deleted || j.w.now() >= usableUntil(o) {
			continue
		}
		if o.newerThan(g) {
			return
		}
		delete(o.holders, in)
	}
	g.holders[in] = true
}

// recordFloor sees an instance learn that what lies at or below a generation has been
// deleted.
func (w *simWorld) recordFloor(in *nodeInstance, k int, floor uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if k >= 0 && floor > in.floors[k] {
		w.judge.markDeleted(k, floor)
		in.floors[k] = floor
		w.records[k].recordDelete(in, floor)
	}
}

// recordRejectionReport sees a complaint begin. From then on a replacement is due.
func (w *simWorld) recordRejectionReport(in *nodeInstance, id backend.ID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if g := w.judge.byID[id]; g != nil {
		g.reported = true
		w.events.add(in.String(), "complains about %v", g)
	}
}

// recordDeleteStart sees a delete begin. From then on a new acquisition is due.
func (w *simWorld) recordDeleteStart(k int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.judge.deleteStartedAt[k] = w.now()
	for _, g := range w.idp.grants {
		g.deleted = g.deleted || g.key == k && !g.inFlight
	}
}

// markDeleted notes what was on its way as a delete began, and came before its end.
func (j *invariantChecker) markDeleted(k int, floor uint64) {
	for _, g := range j.w.idp.grants {
		g.deleted = g.deleted || g.key == k && g.gen > 0 && g.gen <= floor && g.grantedAt <= j.deleteStartedAt[k]+backend.FlightBudget
	}
}

// checkSentToken sees a token arrive at a server.
func (j *invariantChecker) checkSentToken(in *nodeInstance, to *fakeArchive, g *tokenGrant) {
	now, k := j.w.now(), to.key
	if g == nil || g.key != k {
		j.addViolation(secret, "%v sends a token that nobody granted for key %d", in, k)
		return
	}
	if in.dead {
		return
	}
	if now >= usableUntil(g) {
		j.addViolation(unexpired, "%v serves %v, %v after its hard expiry", in, g, now-usableUntil(g))
	}
	j.trackRegression(in, to, g)
}

// newerThan is protocol.md's order of entries, not the code under test.
func (g *tokenGrant) newerThan(o *tokenGrant) bool {
	return g.gen > o.gen || g.gen == o.gen && bytes.Compare(g.id[:], o.id[:]) > 0
}

// trackRegression demands that an instance does not go back to an older acquisition while
// the newer one lives. Today each server's near cache goes on by itself.
func (j *invariantChecker) trackRegression(in *nodeInstance, to *fakeArchive, g *tokenGrant) {
	first := to
	if history.Replaces {
		first = j.w.servers[to.key][0]
	}
	last := in.served[first]
	switch now := j.w.now(); {
	case last == nil || g == last.g || g.newerThan(last.g):
		if last == nil || g != last.g {
			in.served[first] = &servedToken{at: now, g: g}
		}
	case g.repeated || last.g.repeated: // its generation rises
	case last.at < now && !last.g.revoked && !last.g.deleted && now < surelyValidUntil(last.g) && !j.clockJumped(now):
		j.regressions = append(j.regressions, tokenRegression{now, in, to, g, last.g})
	}
}

// checkRegressions allows the steps back that a server's refusal of the newer token explains.
// What a server has said is known once the requests are over.
func (j *invariantChecker) checkRegressions() {
	trails := make(map[int]*history.Trail)
	for _, s := range j.regressions {
		if trails[s.to.key] == nil {
			trails[s.to.key] = j.w.records[s.to.key].buildTrail(s.to.key)
		}
		if !trails[s.to.key].MayGoBack(s.in.holder(), s.to.String(), s.old.name(), s.at) {
			j.addViolation(monotone, "%.3f s: %v serves %v to %v after %v, which is newer and lives", s.at.Seconds(), s.in, s.old, s.to, s.new)
		}
	}
}
