package history

import (
	"testing"
	"time"
)

// recoveredAt is when the provider of newRecoveredHistory works again.
const recoveredAt = 62 * second

func newRecoveredHistory() *testHistory {
	h := newHistory()
	h.changeAt(50*second, func(m *Moment) { m.IdP = 1 })
	h.changeAt(recoveredAt, func(m *Moment) { m.IdP = 0 })
	return h
}

// wantVerdicts checks the verdicts on failures, by the seconds since the provider's recovery.
func (h *testHistory) wantVerdicts(t *testing.T, verdicts map[int]Verdict) {
	t.Helper()
	for seconds, want := range verdicts {
		at := recoveredAt + time.Duration(seconds)*second
		if got := h.j.Get(Op{Key: "short", Data: true, Begun: at, Over: at, Failed: "503"}); got != want {
			t.Errorf("a failure %d s after the provider's recovery is %q, want %q", seconds, got, want)
		}
	}
}

func TestJudge_AllowsOnlyTheDocumentedBackoff(t *testing.T) {
	tenSeconds := map[int]Verdict{-1: Unlendable, 1: Recovering, 9: Recovering, 11: Broken, 29: Broken, 39: Broken}
	for _, test := range []struct {
		name, key  string
		status     int
		retryAfter string
		want       map[int]Verdict
	}{
		{"503", "short", 503, "", tenSeconds},
		{"no response", "short", 0, "", tenSeconds},
		{"a login page", "short", 200, "", tenSeconds},
		{"429 without Retry-After", "short", 429, "", tenSeconds},
		{"a short Retry-After", "short", 429, "3", map[int]Verdict{2: Unlendable, 4: Recovering, 9: Recovering, 11: Broken}},
		{"a long Retry-After", "short", 503, "45", map[int]Verdict{44: Unlendable, 46: Recovering, 48: Broken}},
		{"a wrong secret", "short", 401, "", map[int]Verdict{-20: Broken, 1: Recovering, 31: Recovering, 33: Broken}},
		{"a Retry-After for another key", "long", 429, "45", tenSeconds},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := newRecoveredHistory()
			h.ledger.Refused(test.key, AnyNode, recoveredAt, test.status, test.retryAfter)
			h.wantVerdicts(t, test.want)
		})
	}
}

// The token would expire 20 s after the provider's recovery, but is revoked before that.
func TestJudge_AllowsTheBackoffOfAnOutageToGrowOnlyWhileATokenIsUsable(t *testing.T) {
	for _, test := range []struct {
		name      string
		refusals  int
		revokedAt time.Duration
		isCutOff  bool // The failing node cannot reach the token's holder.
		want      map[int]Verdict
	}{
		{"revoked during the backoff", 4, recoveredAt + second, false, map[int]Verdict{11: Recovering, 21: Recovering, 23: Broken}},
		{"revoked during the first backoff", 1, recoveredAt + second, false, map[int]Verdict{11: Broken}},
		{"revoked before the refusals", 4, 51 * second, false, map[int]Verdict{11: Broken}},
		{"held only in another component", 4, recoveredAt + second, true, map[int]Verdict{11: Broken}},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := newRecoveredHistory()
			if test.isCutOff {
				for i := range h.timeline.moments {
					isolateFirstNode(&h.timeline.moments[i])
				}
			}
			h.addGrant(1, recoveredAt-40*second).Revoked = test.revokedAt
			for i := range test.refusals {
				h.ledger.Refused("short", 1, recoveredAt-time.Duration(i)*second, 503, "")
			}
			h.wantVerdicts(t, test.want)
		})
	}
}

func TestJudge_ABackoffExcusesNothingWhileAPeerHasAToken(t *testing.T) {
	h := newRecoveredHistory()
	h.addGrant(1, 40*second)
	h.ledger.Refused("short", 1, recoveredAt, 429, "45")
	h.wantVerdicts(t, map[int]Verdict{1: Broken})
}

// The failing request is that of node 0.
func TestJudge_AnotherNodesRefusalExcusesOnlyANodeThatWouldFailAlone(t *testing.T) {
	refuseSelf := func(ago time.Duration) func(h *testHistory) {
		return func(h *testHistory) { h.ledger.Refused("short", 0, recoveredAt-ago, 400, "") }
	}
	for _, test := range []struct {
		name       string
		retryAfter string
		before     func(h *testHistory)
		want       map[int]Verdict
	}{
		{"never refused", "", func(*testHistory) {}, map[int]Verdict{1: Broken, 20: Broken}},
		{"the provider asks to wait", "20", func(*testHistory) {}, map[int]Verdict{1: Unlendable, 21: Recovering, 23: Broken}},
		{"refused just now", "", refuseSelf(0), map[int]Verdict{1: Recovering, 31: Recovering, 33: Broken}},
		{"refused a minute ago", "", refuseSelf(time.Minute), map[int]Verdict{1: Recovering, 11: Recovering, 13: Broken}},
		{"refused before its last token", "", func(h *testHistory) {
			refuseSelf(time.Minute)(h)
			h.addGrant(0, 10*second).Revoked = 20 * second
		}, map[int]Verdict{1: Broken}},
		{"without a route to the provider", "", func(h *testHistory) {
			h.changeAt(50*second, func(m *Moment) { m.NoWay[0] = 1 })
		}, map[int]Verdict{31: Recovering, 33: Broken}},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := newHistory()
			test.before(h)
			h.ledger.Refused("short", 1, recoveredAt, 400, test.retryAfter)
			h.wantVerdicts(t, test.want)
		})
	}
}

func TestJudge_ARefusedNodeMustUseThePeersTokenUnlessTheirSecretsDiffer(t *testing.T) {
	for secrets, want := range []Verdict{Broken, Unlendable} {
		h := newHistory()
		h.changeAt(50*second, func(m *Moment) { m.Secrets = secrets })
		h.addGrant(1, 40*second)
		h.ledger.Refused("short", 0, recoveredAt, 400, "")
		h.wantVerdicts(t, map[int]Verdict{1: want})
	}
}
