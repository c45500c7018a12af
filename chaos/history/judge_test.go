package history

import (
	"testing"
	"time"
)

// testHistory is a hand-made record of three nodes that all run from the start.
type testHistory struct {
	timeline *Timeline
	ledger   *Book
	j        *Judge
}

func newHistory() *testHistory {
	t := NewTimeline(3, nil)
	t.moments[0].Life = []int{1, 1, 1}
	ledger := NewBook(t)
	return &testHistory{timeline: t, ledger: ledger, j: &Judge{Time: t, Book: ledger}}
}

// changeAt applies f to the timeline from the given time on.
func (h *testHistory) changeAt(when time.Duration, f func(m *Moment)) {
	h.timeline.Change(f)
	h.timeline.moments[len(h.timeline.moments)-1].At = when
}

// addGrant records that node acquires a one-minute token, which it and the users hold from then on.
func (h *testHistory) addGrant(node int, at time.Duration, users ...int) *Grant {
	g := &Grant{Key: "short", Token: at.String(), Node: node, Life: time.Minute, Arrived: at, Served: at + time.Second/10}
	h.ledger.Granted(g)
	for _, n := range append(users, node) {
		g.firstPresentedAt[Holder{n, 1, "short"}] = g.Served
	}
	return g
}

func (h *testHistory) addFault(begun, end time.Duration) *Fault {
	f := &Fault{Begun: begun, End: end, Extras: map[int]int{}}
	h.j.Faults = append(h.j.Faults, f)
	return f
}

func TestJudge_CountsUnnecessaryAcquisitions(t *testing.T) {
	for name, c := range map[string]struct {
		setUp        func(h *testHistory)
		extra, quiet int
	}{
		"two without a fault": {func(h *testHistory) { h.addGrant(0, second, 1, 2); h.addGrant(1, 9*second) }, 1, 1},
		"both under way":      {func(h *testHistory) { h.addGrant(0, second); h.addGrant(1, second+time.Millisecond) }, 1, 1},
		"due":                 {func(h *testHistory) { h.addGrant(0, second, 1, 2); h.addGrant(1, 50*second, 0, 2) }, 0, 0},
		"due, and twice": {func(h *testHistory) {
			h.addGrant(0, second, 1, 2)
			h.addGrant(1, 50*second, 0, 2)
			h.addGrant(2, 52*second)
		}, 1, 1},
		"too soon": {func(h *testHistory) { h.addGrant(0, second, 1, 2); h.addGrant(1, 42*second, 0, 2) }, 1, 1},
		"a node that waited 4 s for it considers it due": {func(h *testHistory) {
			h.addGrant(0, second, 2).firstPresentedAt[Holder{1, 1, "short"}] = 5 * second
			h.addGrant(1, 42*second, 0, 2)
		}, 0, 0},
		"its request was delayed by 4 s, which counts against its lifetime": {func(h *testHistory) {
			h.changeAt(second, func(m *Moment) { m.Lossy[0] = 1 })
			h.changeAt(5*second, func(m *Moment) { delete(m.Lossy, 0) })
			h.addGrant(0, 5*second, 1, 2)
			h.addGrant(0, 46*second, 1, 2)
		}, 0, 0},
		"the network was whole again long before its request": {func(h *testHistory) {
			h.changeAt(second, func(m *Moment) { m.Lossy[0] = 1 })
			h.changeAt(2*second, func(m *Moment) { delete(m.Lossy, 0) })
			h.addGrant(0, 15*second, 1, 2)
			h.addGrant(0, 56*second, 1, 2)
		}, 1, 1},
		"no node of the component holds it": {func(h *testHistory) {
			h.addGrant(0, second)
			h.changeAt(2*second, isolateFirstNode)
			h.addGrant(1, 9*second, 2)
		}, 0, 0},
		"the holder was killed": {func(h *testHistory) {
			h.addGrant(0, second)
			h.changeAt(2*second, func(m *Moment) { m.Life[0] = 0 })
			h.addGrant(1, 9*second, 2)
		}, 0, 0},
		"the holder came back empty": {func(h *testHistory) {
			h.addGrant(0, second)
			h.changeAt(2*second, func(m *Moment) { m.Life[0] = 2 })
			h.addGrant(1, 9*second, 2)
		}, 0, 0},
		"one-way loss is no partition while a third node connects both": {func(h *testHistory) {
			h.addGrant(0, second)
			h.changeAt(2*second, func(m *Moment) { m.Blocked[[2]int{0, 1}] = 1 })
			h.addGrant(1, 9*second)
		}, 1, 1},
		"revoked": {func(h *testHistory) { h.addGrant(0, second, 1, 2).Revoked = 5 * second; h.addGrant(1, 9*second) }, 0, 0},
		"a server rejected it while it was valid": {func(h *testHistory) {
			h.ledger.Deny(h.addGrant(0, second, 1, 2).Token, 5*second)
			h.addGrant(1, 9*second)
		}, 0, 0},
		"a server rejected it only after the acquisition": {func(h *testHistory) {
			a := h.addGrant(0, second, 1, 2)
			h.addGrant(1, 9*second)
			h.ledger.Deny(a.Token, 10*second)
		}, 1, 1},
		"during a fault": {func(h *testHistory) {
			h.addGrant(0, second, 1, 2)
			h.addFault(2*second, 3*second)
			h.addGrant(1, 9*second)
		}, 1, 0},
		"long after it": {func(h *testHistory) {
			h.addGrant(0, 3*second, 1, 2)
			h.addFault(2*second, 3*second)
			h.addGrant(1, 30*second)
		}, 1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHistory()
			c.setUp(h)
			quiet := 0
			found := h.j.Extras()
			for _, e := range found {
				if e.Fault == nil {
					quiet++
				}
			}
			if len(found) != c.extra || quiet != c.quiet {
				t.Errorf("%d extra, %d without a fault; want %d, %d", len(found), quiet, c.extra, c.quiet)
			}
		})
	}
}

func isolateFirstNode(m *Moment) {
	for _, pair := range [][2]int{{0, 1}, {0, 2}} {
		m.Blocked[pair] = 1
	}
}

func TestJudge_AttributesEachExtraAcquisitionToOneFault(t *testing.T) {
	h := newHistory()
	a, b := h.addFault(0, second), h.addFault(0, 2*second)
	h.addGrant(0, second, 1, 2)
	h.addGrant(1, 3*second, 0, 2)
	h.addGrant(2, 5*second, 0, 1)
	if found := h.j.Extras(); len(found) != 2 || a.Extras[0] != 1 || b.Extras[0] != 1 {
		t.Errorf("%d extra: %v, %v; want one for each fault", len(found), a.Extras, b.Extras)
	}
}

func TestJudge_ClassifiesFailedAndSlowRequests(t *testing.T) {
	failed := Op{Node: 1, Key: "short", Begun: 20 * second, Over: 20*second + second/10, Failed: "503"}
	late := Op{Node: 1, Key: "short", Proof: true, Begun: 20 * second, Over: 23 * second}
	changed := func(h *testHistory) { h.addGrant(1, second); h.changeAt(19*second, func(m *Moment) { m.Secrets = 1 }) }
	broke := func(h *testHistory) { h.changeAt(second/2, func(m *Moment) { m.IdP = 1 }) }
	for name, c := range map[string]struct {
		setUp func(h *testHistory)
		get   Op
		want  Verdict
	}{
		"the provider was there": {func(*testHistory) {}, failed, Broken},
		"a peer held a token":    {func(h *testHistory) { broke(h); h.addGrant(0, second) }, failed, Broken},
		"neither":                {broke, failed, Unlendable},
		"the peer switched to another token, which expired": {func(h *testHistory) {
			broke(h)
			h.addGrant(0, second).droppedAt[Holder{0, 1, "short"}] = 8 * second
		}, failed, Unlendable},
		"the peer falls back to a valid token but shares a revoked one": {func(h *testHistory) {
			broke(h)
			dead, own := h.addGrant(1, second), h.addGrant(0, 2*second)
			dead.Revoked = own.Served
			for _, g := range []*Grant{own, dead, own} {
				h.ledger.Presented(0, "short", g.Token, 8*second)
			}
		}, failed, Unlendable},
		"its own token expired as a peer came back": {func(h *testHistory) {
			broke(h)
			h.changeAt(second, isolateFirstNode)
			h.addGrant(1, second).Life = 19 * second
			h.addGrant(0, second)
			h.changeAt(19*second, func(m *Moment) { clear(m.Blocked) })
		}, failed, Recovering},
		"the peer was out of reach": {func(h *testHistory) { broke(h); h.addGrant(0, second); h.changeAt(2*second, isolateFirstNode) }, failed, Unlendable},
		"the peer's was revoked":    {func(h *testHistory) { broke(h); h.addGrant(0, second).Revoked = 5 * second }, failed, Unlendable},
		"the provider is just back": {func(h *testHistory) { broke(h); h.changeAt(18*second, func(m *Moment) { m.IdP = 0 }) }, failed, Recovering},
		"the node was stopped":      {func(h *testHistory) { h.changeAt(20*second, func(m *Moment) { m.Life[1] = 0 }) }, failed, Excused},
		"its server rejects valid tokens": {func(h *testHistory) {
			h.addGrant(1, second)
			h.j.Denials = []Denial{{Server: "x", From: 19 * second, To: 20 * second}}
		}, Op{Node: 1, Key: "short", Server: "x", Data: true, Begun: 20 * second, Over: 20*second + second/10, Failed: "502"}, Denied},
		"another server rejects valid tokens": {func(h *testHistory) {
			h.addGrant(1, second)
			h.j.Denials = []Denial{{Server: "x", From: 19 * second}}
		}, Op{Node: 1, Key: "short", Server: "y", Data: true, Begun: 20 * second, Over: 20*second + second/10, Failed: "502"}, Broken},
		"slow though it held one":                     {func(h *testHistory) { h.addGrant(1, second) }, late, Slow},
		"slow, it tried a new secret":                 {changed, late, Fine},
		"slow with a new secret that it need not try": {changed, Op{Node: 1, Key: "short", Data: true, Begun: 20 * second, Over: 23 * second}, Slow},
		"slow, it had to ask others":                  {func(h *testHistory) { h.addGrant(0, second) }, late, Fine},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHistory()
			c.setUp(h)
			if got := h.j.Get(c.get); got != c.want {
				t.Errorf("%q, want %q", got, c.want)
			}
		})
	}
}

// Server x rejects its token at 10 s, and every replacement is revoked at 20 s. Failures during the
// replacement cooldown are excused (protocol.md, Cooldown).
func TestJudge_ExcusesRejectionsDuringTheCooldown(t *testing.T) {
	replace := func(h *testHistory, at time.Duration, accepted bool) {
		h.ledger.Answered("x", 1, "short", "the one before", false, at)
		g := h.addGrant(1, at)
		h.ledger.Answered("x", 1, "short", g.Token, accepted, g.Served)
		g.Revoked = max(20*second, g.Served)
	}
	once := func(h *testHistory) { replace(h, 10*second, false) }
	twice := func(h *testHistory) { once(h); replace(h, 40*second, false) }
	get := func(server, code string, at time.Duration) Op {
		return Op{Node: 1, Key: "short", Server: server, Data: true, Begun: at, Over: at + second/10, Failed: "502", Code: code}
	}
	for name, c := range map[string]struct {
		setUp func(h *testHistory)
		get   Op
		want  Verdict
	}{
		"the replacement was rejected":         {once, get("x", rejectedCode, 39*second), InCooldown},
		"the cooldown is over":                 {once, get("x", rejectedCode, 44*second), Broken},
		"the second cooldown is twice as long": {twice, get("x", rejectedCode, 99*second), InCooldown},
		"the second cooldown is over":          {twice, get("x", rejectedCode, 104*second), Broken},
		"another server":                       {once, get("y", rejectedCode, 39*second), Broken},
		"another failure":                      {once, get("x", "TOK-001", 39*second), Broken},
		"the replacement was accepted":         {func(h *testHistory) { replace(h, 10*second, true) }, get("x", rejectedCode, 39*second), Broken},
		"a peer holds a valid token":           {func(h *testHistory) { once(h); h.addGrant(0, 21*second) }, get("x", rejectedCode, 39*second), Broken},
		"there was no replacement yet":         {func(h *testHistory) { h.ledger.Answered("x", 1, "short", "any", false, second) }, get("x", rejectedCode, 20*second), Broken},
	} {
		h := newHistory()
		c.setUp(h)
		if got := h.j.Get(c.get); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestBook_NoticesARevokedTokenThatComesBack(t *testing.T) {
	h := newHistory()
	a, b := h.addGrant(0, 0, 1), h.addGrant(0, second)
	h.ledger.Presented(1, "short", a.Token, second)
	a.Revoked = time.Nanosecond
	h.ledger.Presented(1, "short", a.Token, second)
	h.ledger.Presented(1, "short", b.Token, second)
	if len(h.ledger.Regressed) != 0 {
		t.Fatalf("too soon: %v", h.ledger.Regressed)
	}
	h.ledger.Presented(1, "short", a.Token, second)
	if len(h.ledger.Regressed) != 1 {
		t.Errorf("got %v, want one", h.ledger.Regressed)
	}
}

func TestBook_ADeletedTokenMayComeBackOnANodeThatMissedTheDelete(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(b *Book, key string, now time.Duration)
		want int
	}{
		"revoked":                   {(*Book).Revoke, 1},
		"deleted by hand elsewhere": {(*Book).Delete, 0},
	} {
		h := newHistory()
		a := h.addGrant(0, 0, 1)
		c.end(h.ledger, "short", second)
		b := h.addGrant(0, 2*second)
		for _, token := range []string{a.Token, b.Token, a.Token} {
			h.ledger.Presented(1, "short", token, 3*second)
		}
		if len(h.ledger.Regressed) != c.want {
			t.Errorf("%s: got %v, want %d", name, h.ledger.Regressed, c.want)
		}
	}
}

// If the server rejects both the new token and the fallback, the new one stays in service
// (protocol.md, Fallback to the previous token).
func TestBook_TheFallbackTokenIsNoReplacement(t *testing.T) {
	h := newHistory()
	old, next := h.addGrant(0, 0), h.addGrant(0, second)
	h.ledger.Presented(1, "short", old.Token, second)
	h.ledger.Revoke("short", 2*second)
	for _, g := range []*Grant{next, old, next} {
		h.ledger.Presented(1, "short", g.Token, 3*second)
	}
	if len(h.ledger.Regressed) != 0 {
		t.Fatalf("too soon: %v", h.ledger.Regressed)
	}
	if h.ledger.Presented(1, "short", old.Token, 4*second); len(h.ledger.Regressed) != 1 {
		t.Errorf("the rejected old token came back: got %v, want one entry", h.ledger.Regressed)
	}
}

// Each half of a partitioned fleet has acquired a token, and the second grant has revoked the
// first. When the halves meet, the revoked token may have the newer stamp (version).
func TestBook_TheFallbackTokenMayHaveBeenGrantedLater(t *testing.T) {
	h := newHistory()
	theirs, own := h.addGrant(0, 0), h.addGrant(1, second)
	theirs.Revoked = own.Served
	for _, g := range []*Grant{own, theirs, own, theirs, own} {
		h.ledger.Presented(1, "short", g.Token, 3*second)
	}
	if len(h.ledger.Regressed) != 0 {
		t.Fatalf("too soon: %v", h.ledger.Regressed)
	}
	for _, g := range []*Grant{theirs, h.addGrant(0, 4*second), theirs} {
		h.ledger.Presented(1, "short", g.Token, 5*second)
	}
	if len(h.ledger.Regressed) != 1 {
		t.Errorf("the revoked token came back after a third: got %v, want one entry", h.ledger.Regressed)
	}
}

func TestBook_ARepeatedTokenKeepsItsFirstExpiry(t *testing.T) {
	h := newHistory()
	first := h.addGrant(0, 0)
	h.ledger.Granted(&Grant{Key: "short", Token: first.Token, Life: 2 * second, Served: 57*second + second/2}) // 2.6 s remain, rounded down
	if h.ledger.Presented(1, "short", first.Token, time.Minute); len(h.ledger.Expired) != 0 {
		t.Fatalf("too soon: %v", h.ledger.Expired)
	}
	if h.ledger.Presented(1, "short", first.Token, time.Minute+second/5); len(h.ledger.Expired) != 1 {
		t.Errorf("got %v, want one", h.ledger.Expired)
	}
}

func TestBook_TracksEachServerSeparately(t *testing.T) {
	h := newHistory()
	a, b := h.addGrant(0, 0, 1), h.addGrant(0, second)
	a.Revoked = time.Nanosecond
	h.ledger.Presented(1, "short", a.Token, second)
	h.ledger.PresentedTo("other", 1, "short", a.Token, second)
	h.ledger.Presented(1, "short", b.Token, second)
	h.ledger.PresentedTo("other", 1, "short", a.Token, second)
	h.ledger.PresentedTo("other", 1, "short", b.Token, second)
	if len(h.ledger.Regressed) != 0 {
		t.Fatalf("too soon: %v", h.ledger.Regressed)
	}
	h.ledger.PresentedTo("other", 1, "short", a.Token, second)
	if len(h.ledger.Regressed) != 1 {
		t.Errorf("got %v, want one", h.ledger.Regressed)
	}
}

func TestBook_NoticesAnExpiredToken(t *testing.T) {
	h := newHistory()
	a := h.addGrant(0, second, 1)
	h.ledger.Presented(1, "short", a.Token, 59*second)
	h.ledger.Presented(1, "short", a.Token, 63*second)
	h.changeAt(64*second, func(m *Moment) { m.Life[2] = 2 })
	h.ledger.Presented(2, "short", a.Token, 65*second)
	if len(h.ledger.Expired) != 1 {
		t.Errorf("got %v, want one", h.ledger.Expired)
	}
}

func TestTimeline_NodesShareAsTheirBackendDoes(t *testing.T) {
	store := func(a, b int) bool { return a == 2 || b == 2 }
	for name, c := range map[string]struct {
		shares func(a, b int) bool
		want   int
	}{
		"all with all":    {nil, 3},
		"through a store": {store, 3},
		"nobody":          {func(int, int) bool { return false }, 1},
	} {
		line := NewTimeline(3, c.shares)
		line.Change(func(m *Moment) { m.Life = []int{1, 1, 1} })
		if got := line.Current().Component(0); len(got) != c.want {
			t.Errorf("%s: %v, want %d", name, got, c.want)
		}
	}
	line := NewTimeline(3, store)
	line.Change(func(m *Moment) { m.Life = []int{1, 1, 0} })
	if got := line.Current().Component(0); len(got) != 1 {
		t.Errorf("without the store: %v", got)
	}
}

func TestJudge_KnowsWhetherATokenWasAvailableThroughout(t *testing.T) {
	get := Op{Node: 1, Key: "short", Proof: true, Begun: 20 * second, Over: 23 * second}
	for name, c := range map[string]struct {
		setUp func(h *testHistory)
		want  bool
	}{
		"its own":               {func(h *testHistory) { h.addGrant(1, second) }, true},
		"a peer's":              {func(h *testHistory) { h.addGrant(0, second) }, true},
		"one after the other":   {func(h *testHistory) { h.addGrant(0, second).Life = 26 * second; h.addGrant(2, 20*second) }, true},
		"no node holds one":     {func(*testHistory) {}, false},
		"not from the start":    {func(h *testHistory) { h.addGrant(0, 21*second) }, false},
		"out of reach":          {func(h *testHistory) { h.addGrant(0, second); h.changeAt(21*second, isolateFirstNode) }, false},
		"its network was lossy": {func(h *testHistory) { h.addGrant(1, second); h.changeAt(21*second, func(m *Moment) { m.Lossy[1] = 1 }) }, false},
		"it was stopped":        {func(h *testHistory) { h.addGrant(1, second); h.changeAt(21*second, func(m *Moment) { m.Life[1] = 0 }) }, false},
		"by an older secret":    {func(h *testHistory) { h.addGrant(1, second); h.changeAt(21*second, func(m *Moment) { m.Secrets = 1 }) }, false},
		"revoked meanwhile":     {func(h *testHistory) { h.addGrant(1, second).Revoked = 21 * second }, false},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHistory()
			c.setUp(h)
			if got := h.j.Lent(get); got != c.want {
				t.Errorf("%v, want %v", got, c.want)
			}
		})
	}
}
