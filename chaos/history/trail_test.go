package history

import (
	"testing"
	"time"
)

// testTrail is a hand-made Trail. By default all its nodes reach one another, and its tokens live
// for an hour.
type testTrail struct {
	Trail
	partitioned, faultActive bool
}

// Together implements Reach.
func (tt *testTrail) Together(a, b Holder, _, _ time.Duration) bool { return !tt.partitioned || a == b }

// Calm implements Reach.
func (tt *testTrail) Calm(_, _ time.Duration) bool { return !tt.faultActive }

func newTestTrail() *testTrail { return &testTrail{Tokens: map[string]Token{}} }

func nodeHolder(n int) Holder { return Holder{Node: n, Life: 1} }

func newStamp(gen uint64, name string) Stamp { return Stamp{Gen: gen, Name: name} }

// addGrant records that the first of the nodes acquires a one-hour token, which reaches all of them
// a moment later.
func (tt *testTrail) addGrant(at time.Duration, gen uint64, name string, nodes ...int) {
	if _, known := tt.Tokens[name]; !known {
		tt.Tokens[name] = Token{Soft: at + 50*time.Minute, Sure: at + 59*time.Minute, Hard: at + time.Hour}
	}
	tt.Given = append(tt.Given, Given{At: at, Who: nodeHolder(nodes[0]), Name: name})
	tt.addArrival(at+second/10, gen, name, nodes...)
}

func (tt *testTrail) addArrival(at time.Duration, gen uint64, name string, nodes ...int) {
	for _, n := range nodes {
		tt.Came = append(tt.Came, Came{At: at, Who: nodeHolder(n), Stamp: newStamp(gen, name)})
	}
}

// revokeToken records that the provider revokes a token. If supplanted is set, it does so because
// it granted another token to the same client.
func (tt *testTrail) revokeToken(name string, at time.Duration, supplanted bool) {
	t := tt.Tokens[name]
	t.Ended, t.Supplanted = at, supplanted
	tt.Tokens[name] = t
}

// addRequest records a request from node n to a server. The request fails unless its last attempt
// was accepted.
func (tt *testTrail) addRequest(n int, server string, at time.Duration, sent ...Send) *Request {
	r := Request{Node: n, Server: server, Begun: at, Over: at, Life: 1, Sent: sent}
	if len(sent) == 0 || sent[len(sent)-1].Rejected {
		r.Failed = "refused"
	}
	tt.Requests = append(tt.Requests, r)
	return &tt.Requests[len(tt.Requests)-1]
}

func (tt *testTrail) addUpload(n int, server string, at time.Duration, sent ...Send) {
	tt.addRequest(n, server, at, sent...).Once = true
}

func acceptedSend(at time.Duration, gen uint64, name string) Send {
	return Send{At: at, Stamp: newStamp(gen, name)}
}

func rejectedSend(at time.Duration, gen uint64, name string) Send {
	return Send{At: at, Stamp: newStamp(gen, name), Rejected: true}
}

// deniedSend returns an attempt that the server rejected although the token was valid.
func deniedSend(at time.Duration, gen uint64, name string) Send {
	return Send{At: at, Stamp: newStamp(gen, name), Rejected: true, Own: true}
}

// breachCases are named scenarios, each with its expected number of breaches.
type breachCases map[string]struct {
	setUp func(tt *testTrail)
	want  int
}

func (c breachCases) run(t *testing.T, findBreaches func(tt *testTrail) []Breach) {
	t.Helper()
	for name, c := range c {
		t.Run(name, func(t *testing.T) {
			tt := newTestTrail()
			c.setUp(tt)
			if found := findBreaches(tt); len(found) != c.want {
				t.Errorf("%d breaches, want %d: %v", len(found), c.want, found)
			}
		})
	}
}

func TestTrail_UnharmedFindsFailuresAtServersThatAcceptTheToken(t *testing.T) {
	held := func(then func(tt *testTrail)) func(tt *testTrail) {
		return func(tt *testTrail) { tt.addGrant(0, 1, "a", 1); then(tt) }
	}
	// The new token revokes the old one, and the server rejects the new token for a second.
	behind := func(uploads ...time.Duration) func(tt *testTrail) {
		return held(func(tt *testTrail) {
			tt.addRequest(1, "y", second, acceptedSend(second, 1, "a"))
			tt.addGrant(2*second, 2, "b", 1)
			tt.revokeToken("a", 2*second, false)
			tt.addUpload(1, "y", 3*second, deniedSend(3*second, 2, "b"))
			for _, at := range uploads {
				tt.addUpload(1, "y", at, rejectedSend(at, 1, "a"))
			}
		})
	}
	breachCases{
		"an upload fell back to a revoked token": {behind(5 * second), 0},
		"a second upload fell back to it":        {behind(5*second, 6*second), 1},
		"an upload fell back too late":           {behind(15 * second), 1},
		"its token was thrown away":              {held(func(tt *testTrail) { tt.addRequest(1, "y", 9*second) }), 1},
		"it was sent another token, which was revoked": {held(func(tt *testTrail) {
			tt.addArrival(second, 2, "b", 2)
			tt.revokeToken("b", second, false)
			tt.addRequest(1, "y", 9*second, rejectedSend(9*second, 2, "b"))
		}), 1},
		"it had to wait for the provider": {held(func(tt *testTrail) {
			tt.addRequest(1, "y", 9*second, acceptedSend(12*second, 2, "b")).Over = 12 * second
		}), 1},
		"an upload may wait after the server has rejected a token": {held(func(tt *testTrail) {
			tt.Denials = []Denial{{Server: "y", From: 7 * second, To: 8 * second}}
			tt.addUpload(1, "y", 9*second, acceptedSend(12*second, 1, "a"))
			tt.Requests[0].Over = 12 * second
		}), 0},
		"it had to wait for a moment": {held(func(tt *testTrail) {
			tt.addRequest(1, "y", 9*second, acceptedSend(10*second, 2, "b")).Over = 10 * second
		}), 0},
		"it was accepted":           {held(func(tt *testTrail) { tt.addRequest(1, "y", 9*second, acceptedSend(9*second, 1, "a")) }), 0},
		"it rejected a valid token": {held(func(tt *testTrail) { tt.addRequest(1, "y", 9*second, deniedSend(9*second, 1, "a")) }), 0},
		"it got no request while it rejected valid tokens": {held(func(tt *testTrail) {
			tt.Denials = []Denial{{Server: "y", From: 8 * second}}
			tt.addRequest(1, "y", 9*second)
		}), 0},
		"another server rejects valid tokens": {held(func(tt *testTrail) {
			tt.Denials = []Denial{{Server: "x", From: 8 * second}}
			tt.addRequest(1, "y", 9*second)
		}), 1},
		"the token had been revoked": {held(func(tt *testTrail) {
			tt.revokeToken("a", 8*second, false)
			tt.addRequest(1, "y", 9*second, rejectedSend(9*second, 1, "a"))
		}), 0},
		"the token was revoked in transit": {held(func(tt *testTrail) {
			tt.revokeToken("a", 10*second, false)
			tt.addRequest(1, "y", 9*second, rejectedSend(11*second, 1, "a")).Over = 11 * second
		}), 0},
		"a token that arrived meanwhile was revoked": {held(func(tt *testTrail) {
			tt.addGrant(9*second, 2, "b", 1)
			tt.revokeToken("b", 9*second, false)
			tt.addRequest(1, "y", 9*second, rejectedSend(10*second, 2, "b")).Over = 10 * second
		}), 0},
		"a newer token that expired sooner had replaced it": {held(func(tt *testTrail) {
			tt.Tokens["b"] = Token{Hard: 8 * second}
			tt.addArrival(second, 2, "b", 1)
			tt.addRequest(1, "y", 9*second)
		}), 0},
		"another node held it":         {func(tt *testTrail) { tt.addGrant(0, 1, "a", 2); tt.addRequest(1, "y", 9*second) }, 0},
		"the token is about to expire": {held(func(tt *testTrail) { tt.addRequest(1, "y", time.Hour-3*second) }), 0},
		"it was deleted": {held(func(tt *testTrail) {
			tt.Floors = []Floor{{At: 8 * second, Who: nodeHolder(2), Gen: 1}}
			tt.addRequest(1, "y", 9*second)
		}), 0},
		"the node's clock had jumped": {held(func(tt *testTrail) {
			tt.Forgot = []Forgot{{At: 8 * second, Who: nodeHolder(1)}}
			tt.addRequest(1, "y", 9*second)
		}), 0},
		"the node was stopped":                       {held(func(tt *testTrail) { tt.addRequest(1, "y", 9*second).Excused = true }), 0},
		"an earlier incarnation of the node held it": {held(func(tt *testTrail) { tt.addRequest(1, "y", 9*second).Life = 2 }), 0},
	}.run(t, func(tt *testTrail) []Breach { return tt.Unharmed(tt) })
}

func TestTrail_ASingleTokenProviderMayCostANodeOneUpload(t *testing.T) {
	replaced := func(then func(tt *testTrail)) func(tt *testTrail) {
		return func(tt *testTrail) {
			tt.addGrant(0, 1, "a", 1, 2)
			tt.addGrant(9*second, 2, "b", 2)
			tt.revokeToken("a", 9*second, true)
			then(tt)
		}
	}
	lost := func(at time.Duration) func(tt *testTrail) {
		return func(tt *testTrail) { tt.addUpload(1, "x", at, rejectedSend(at, 1, "a")) }
	}
	two := func(b time.Duration) func(tt *testTrail) {
		return func(tt *testTrail) { lost(9 * second)(tt); lost(b)(tt) }
	}
	breachCases{
		"one":                      {replaced(lost(9 * second)), 0},
		"two, one after the other": {replaced(two(9*second + second/5)), 1},
		"two at once":              {replaced(two(9 * second)), 0},
		"the second has waited":    {replaced(two(9*second + HoldBound)), 0},
		"the second has waited, and so has the first for a replacement": {replaced(func(tt *testTrail) {
			two(10*second + HoldBound)(tt)
			tt.Requests[0].Over, tt.Requests[1].Begun = 9*second+HoldBound, 10*second
		}), 0},
		"the replacement is out of reach":             {replaced(func(tt *testTrail) { tt.partitioned = true; two(9*second + second/5)(tt) }), 0},
		"the provider revoked it without a new grant": {replaced(func(tt *testTrail) { tt.revokeToken("a", 9*second, false); two(9*second + second/5)(tt) }), 0},
		"two, at a server that rejects valid tokens": {replaced(func(tt *testTrail) {
			tt.Denials = []Denial{{Server: "x", From: 8 * second}}
			two(9*second + second/5)(tt)
		}), 0},
		"one at each of two servers": {replaced(func(tt *testTrail) {
			lost(9 * second)(tt)
			tt.addUpload(1, "y", 9*second+second/5, rejectedSend(9*second+second/5, 1, "a"))
		}), 0},
		"each of two nodes loses one": {replaced(func(tt *testTrail) {
			lost(9 * second)(tt)
			tt.addUpload(2, "x", 9*second+second/20, rejectedSend(9*second+second/20, 1, "a"))
		}), 0},
		"a replayable request does not count": {replaced(func(tt *testTrail) {
			lost(9 * second)(tt)
			tt.addRequest(1, "x", 9*second+second/5, rejectedSend(9*second+second/5, 1, "a"), acceptedSend(9*second+second/5, 2, "b"))
		}), 0},
	}.run(t, func(tt *testTrail) []Breach { return tt.Unharmed(tt) })
}

func TestTrail_ReplacedFindsRejectedTokensThatAreSentAgain(t *testing.T) {
	// Node 1's token is rejected at 9 s, and a newer token reaches node 2 at 10 s.
	refusedThen := func(then func(tt *testTrail)) func(tt *testTrail) {
		return func(tt *testTrail) {
			tt.addGrant(0, 1, "a", 1, 2)
			tt.addRequest(1, "x", 9*second, rejectedSend(9*second, 1, "a"))
			tt.addGrant(10*second-second/10, 2, "b", 2)
			then(tt)
		}
	}
	sends := func(n int, at time.Duration) func(tt *testTrail) {
		return func(tt *testTrail) { tt.addRequest(n, "y", at, acceptedSend(at, 1, "a")) }
	}
	breachCases{
		"by the node that holds something newer": {refusedThen(sends(2, 10*second+second/5)), 1},
		"by it, already in transit":              {refusedThen(sends(2, 10*second+second/50)), 0},
		"by another, half a second later":        {refusedThen(sends(1, 10*second+second/2)), 0},
		"by another, two seconds later":          {refusedThen(sends(1, 12*second)), 1},
		"by another, again and again":            {refusedThen(func(tt *testTrail) { sends(1, 12*second)(tt); sends(1, 13*second)(tt) }), 1},
		"by another, out of reach":               {refusedThen(func(tt *testTrail) { tt.partitioned = true; sends(1, 12*second)(tt) }), 0},
		"by another, under a fault":              {refusedThen(func(tt *testTrail) { tt.faultActive = true; sends(1, 12*second)(tt) }), 0},
		"by the holder, under a fault":           {refusedThen(func(tt *testTrail) { tt.faultActive = true; sends(2, 12*second)(tt) }), 1},
		"its replacement was deleted": {refusedThen(func(tt *testTrail) {
			tt.Floors = []Floor{{At: 11 * second, Who: nodeHolder(2), Gen: 2}}
			sends(1, 12*second)(tt)
		}), 0},
		"its replacement is about to expire": {refusedThen(func(tt *testTrail) {
			tt.Tokens["b"] = Token{Sure: 11 * second, Hard: 13 * second}
			sends(1, 12*second)(tt)
		}), 0},
		"its bytes have been granted again": {refusedThen(func(tt *testTrail) {
			tt.addGrant(11*second, 3, "a", 1)
			tt.addRequest(1, "y", 13*second, acceptedSend(13*second, 3, "a"))
		}), 0},
		"the same bytes again are no replacement": {func(tt *testTrail) {
			tt.addGrant(0, 1, "a", 1, 2)
			tt.addRequest(1, "x", 9*second, rejectedSend(9*second, 1, "a"))
			tt.addGrant(10*second, 2, "a", 2)
			sends(1, 13*second)(tt)
		}, 0},
		"no server has rejected it": {func(tt *testTrail) {
			tt.addGrant(0, 1, "a", 1)
			tt.addGrant(second, 2, "b", 2)
			sends(1, 13*second)(tt)
		}, 0},
	}.run(t, func(tt *testTrail) []Breach { return tt.Replaced(tt) })
}

func TestTrail_MayGoBackIfTheNewTokenIsRejected(t *testing.T) {
	// Server x has accepted the first token when the second arrives. The test checks what may be
	// sent at 12 s.
	for name, c := range map[string]struct {
		setUp func(tt *testTrail)
		want  bool
	}{
		"rejected a moment ago": {func(tt *testTrail) { tt.addRequest(1, "x", 10*second, rejectedSend(10*second, 2, "b")) }, true},
		"rejected just now":     {func(tt *testTrail) { tt.addRequest(1, "x", 12*second, rejectedSend(12*second, 2, "b")) }, true},
		"rejected 10 s ago":     {func(tt *testTrail) { tt.addRequest(1, "x", 2*second, rejectedSend(2*second, 2, "b")) }, true},
		"not sent":              {func(*testTrail) {}, false},
		"rejected for too long": {func(tt *testTrail) { tt.addRequest(1, "x", second, rejectedSend(second, 2, "b")) }, false},
		"rejected ambiguously": {func(tt *testTrail) {
			no := rejectedSend(10*second, 2, "b")
			no.Ambiguous = true
			tt.addRequest(1, "x", 10*second, no)
		}, false},
		"rejected by another server": {func(tt *testTrail) { tt.addRequest(1, "y", 10*second, rejectedSend(10*second, 2, "b")) }, false},
		"rejected for another node":  {func(tt *testTrail) { tt.addRequest(2, "x", 10*second, rejectedSend(10*second, 2, "b")) }, false},
		"accepted before it is rejected": {func(tt *testTrail) {
			tt.addRequest(1, "x", 10*second, acceptedSend(10*second, 2, "b"), rejectedSend(11*second, 2, "b"))
		}, false},
		"the old one is rejected too": {func(tt *testTrail) {
			tt.addRequest(1, "x", 10*second, rejectedSend(10*second, 2, "b"), rejectedSend(11*second, 1, "a"))
		}, false},
		"there is a third": {func(tt *testTrail) {
			tt.addRequest(1, "x", 10*second, rejectedSend(10*second, 2, "b"))
			tt.addGrant(11*second, 3, "c", 1)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			tt := newTestTrail()
			tt.addGrant(0, 1, "a", 1, 2)
			tt.addRequest(1, "x", second/2, acceptedSend(second/2, 1, "a"))
			tt.addGrant(second/2, 2, "b", 1, 2)
			c.setUp(tt)
			if got := tt.MayGoBack(nodeHolder(1), "x", "a", 12*second); got != c.want {
				t.Errorf("%v, want %v", got, c.want)
			}
		})
	}
	t.Run("the provider repeats a token that the node had before the old one", func(t *testing.T) {
		tt := newTestTrail()
		tt.addGrant(0, 1, "b", 1)
		tt.addRequest(1, "x", second, acceptedSend(second, 1, "b"))
		tt.addGrant(2*second, 2, "a", 1)
		tt.addRequest(1, "x", 3*second, acceptedSend(3*second, 2, "a"))
		tt.addRequest(1, "x", 4*second, acceptedSend(4*second, 1, "b")) // already in transit when the other token arrived
		tt.addGrant(9*second, 3, "b", 1)
		tt.addRequest(1, "x", 10*second, rejectedSend(10*second, 3, "b"))
		if !tt.MayGoBack(nodeHolder(1), "x", "a", 12*second) {
			t.Error("a node remembers two tokens only")
		}
	})
	t.Run("never accepted", func(t *testing.T) {
		tt := newTestTrail()
		tt.addGrant(0, 1, "a", 1)
		tt.addGrant(second, 2, "b", 1)
		tt.addRequest(1, "x", 10*second, rejectedSend(10*second, 2, "b"))
		if tt.MayGoBack(nodeHolder(1), "x", "a", 12*second) {
			t.Error("fallback to a token that the server has never accepted")
		}
	})
}

func TestTrail_DeletedFindsTokensSentAfterAKnownDelete(t *testing.T) {
	// Node 2 deletes generations up to 2 at 9 s.
	deletedThen := func(then func(tt *testTrail)) func(tt *testTrail) {
		return func(tt *testTrail) {
			tt.addGrant(0, 2, "a", 1, 2)
			tt.Floors = []Floor{{At: 9 * second, Who: nodeHolder(2), Gen: 2}}
			then(tt)
		}
	}
	sends := func(n int, at time.Duration, gen uint64, name string) func(tt *testTrail) {
		return func(tt *testTrail) { tt.addRequest(n, "x", at, acceptedSend(at, gen, name)) }
	}
	breachCases{
		"by the node that deleted it":         {deletedThen(sends(2, 10*second, 2, "a")), 1},
		"by it, before that":                  {deletedThen(sends(2, 8*second, 2, "a")), 0},
		"by it, a later one":                  {deletedThen(sends(2, 10*second, 3, "b")), 0},
		"by it, the same bytes granted since": {deletedThen(sends(2, 10*second, 3, "a")), 0},
		"by it, another of one generation":    {deletedThen(sends(2, 10*second, 2, "b")), 1},
		"by another, two seconds later":       {deletedThen(sends(1, 11*second, 2, "a")), 0},
		"by another, four seconds later":      {deletedThen(sends(1, 13*second, 2, "a")), 1},
		"by another, out of reach":            {deletedThen(func(tt *testTrail) { tt.partitioned = true; sends(1, 13*second, 2, "a")(tt) }), 0},
		"by another, under a fault":           {deletedThen(func(tt *testTrail) { tt.faultActive = true; sends(1, 13*second, 2, "a")(tt) }), 0},
		"by another that knows of it, under a fault": {deletedThen(func(tt *testTrail) {
			tt.faultActive = true
			tt.Floors = append(tt.Floors, Floor{At: 10 * second, Who: nodeHolder(1), Gen: 2})
			sends(1, 11*second, 2, "a")(tt)
		}), 1},
		"by another that knew of it before a restart": {deletedThen(func(tt *testTrail) {
			tt.faultActive = true
			tt.Floors = append(tt.Floors, Floor{At: 10 * second, Who: Holder{Node: 1, Life: 7}, Gen: 2})
			sends(1, 11*second, 2, "a")(tt)
		}), 0},
	}.run(t, func(tt *testTrail) []Breach { return tt.Deleted(tt) })
}

func TestTrail_CooldownViolationsFindsReplacementsDuringTheCooldown(t *testing.T) {
	// Servers x and y have accepted the token. Server x rejects it at 9 s, and it is replaced.
	acceptedThen := func(then func(tt *testTrail)) func(tt *testTrail) {
		return func(tt *testTrail) {
			tt.addGrant(0, 1, "a", 1, 2)
			tt.addRequest(1, "x", second, acceptedSend(second, 1, "a"))
			tt.addRequest(1, "y", second, acceptedSend(second, 1, "a"))
			tt.addRequest(1, "x", 9*second, deniedSend(9*second, 1, "a"))
			tt.addGrant(9*second, 2, "b", 1, 2)
			then(tt)
		}
	}
	// again lets a server accept the current token and reject it a second later, which causes
	// another replacement.
	again := func(server string, at time.Duration, gen uint64, old, name string) func(tt *testTrail) {
		return func(tt *testTrail) {
			tt.addRequest(1, server, at-second, acceptedSend(at-second, gen-1, old))
			tt.addRequest(1, server, at, deniedSend(at, gen-1, old))
			tt.addGrant(at, gen, name, 1, 2)
		}
	}
	breachCases{
		"once":                                 {acceptedThen(func(*testTrail) {}), 0},
		"again at once":                        {acceptedThen(again("x", 20*second, 3, "b", "c")), 1},
		"again after half a minute":            {acceptedThen(again("x", 40*second, 3, "b", "c")), 0},
		"a third time, as soon":                {acceptedThen(func(tt *testTrail) { again("x", 40*second, 3, "b", "c")(tt); again("x", 75*second, 4, "c", "d")(tt) }), 1},
		"a third time, later":                  {acceptedThen(func(tt *testTrail) { again("x", 40*second, 3, "b", "c")(tt); again("x", 101*second, 4, "c", "d")(tt) }), 0},
		"for another server":                   {acceptedThen(again("y", 20*second, 3, "b", "c")), 0},
		"for both, each with its own cooldown": {acceptedThen(func(tt *testTrail) { again("y", 20*second, 3, "b", "c")(tt); again("x", 41*second, 4, "c", "d")(tt) }), 0},
		"for an unknown one of the two": {acceptedThen(func(tt *testTrail) {
			tt.addRequest(1, "y", 12*second, deniedSend(12*second, 2, "b"))
			again("x", 41*second, 3, "b", "c")(tt)
			again("y", 42*second, 4, "c", "d")(tt)
		}), 0},
		"a replay was accepted in between": {acceptedThen(func(tt *testTrail) {
			tt.addRequest(1, "x", 10*second, deniedSend(10*second, 1, "a"), acceptedSend(10*second, 2, "b"))
			again("x", 20*second, 3, "b", "c")(tt)
		}), 0},
		"a token that was never accepted has an additional cooldown": {acceptedThen(func(tt *testTrail) {
			tt.addRequest(1, "x", 12*second, deniedSend(12*second, 2, "b"))
			tt.addGrant(12*second, 3, "c", 1, 2)
		}), 0},
		"a token that has just arrived is rejected at once": {acceptedThen(func(tt *testTrail) {
			tt.addArrival(9*second+second/5, 2, "b", 1)
			tt.addRequest(1, "x", 9*second+second/5, deniedSend(9*second+second/5, 2, "b"))
			tt.addGrant(9*second+second/5, 3, "c", 1, 2)
		}), 0},
		"there is only one additional cooldown": {acceptedThen(func(tt *testTrail) {
			tt.addRequest(1, "x", 12*second, deniedSend(12*second, 2, "b"))
			tt.addGrant(12*second, 3, "c", 1, 2)
			tt.addRequest(1, "x", 15*second, deniedSend(15*second, 3, "c"))
			tt.addGrant(15*second, 4, "d", 1, 2)
		}), 1},
		"a node that never saw it accepted": {acceptedThen(func(tt *testTrail) {
			tt.addRequest(1, "x", 18*second, acceptedSend(18*second, 2, "b"))
			tt.addRequest(2, "x", 20*second, deniedSend(20*second, 2, "b"))
			tt.addGrant(20*second, 3, "c", 1, 2)
		}), 0},
		"the provider had revoked it": {acceptedThen(func(tt *testTrail) { tt.revokeToken("b", 19*second, false); again("x", 20*second, 3, "b", "c")(tt) }), 0},
		"it was deleted": {acceptedThen(func(tt *testTrail) {
			tt.Floors = []Floor{{At: 19 * second, Who: nodeHolder(1), Gen: 2}}
			again("x", 20*second, 3, "b", "c")(tt)
		}), 0},
		"it was due anyway": {acceptedThen(func(tt *testTrail) {
			tt.Tokens["b"] = Token{Soft: 15 * second, Sure: 59 * time.Minute, Hard: time.Hour}
			again("x", 20*second, 3, "b", "c")(tt)
		}), 0},
		"leaders may have changed":  {acceptedThen(func(tt *testTrail) { tt.faultActive = true; again("x", 20*second, 3, "b", "c")(tt) }), 0},
		"no server had rejected it": {acceptedThen(func(tt *testTrail) { tt.addGrant(20*second, 3, "c", 1, 2) }), 0},
		"rejected in another component": {acceptedThen(func(tt *testTrail) {
			tt.partitioned = true
			tt.addRequest(3, "x", 20*second, deniedSend(20*second, 2, "b"))
			tt.addGrant(20*second, 3, "c", 1)
		}), 0},
	}.run(t, func(tt *testTrail) []Breach { return tt.CooldownViolations(tt) })
}
