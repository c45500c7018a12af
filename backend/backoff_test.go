package backend

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackoff_RetryAfterWinsAndTheLongestHolds(t *testing.T) {
	var b Backoff
	if r := b.recordRefusal(0, 0, &Refusal{Code: "AUTH-003", RetryAfter: time.Hour}); r.RetryAfter != MaxRetryAfter {
		t.Errorf("backoff %v, want it clamped to %v", r.RetryAfter, MaxRetryAfter)
	}
	b.adopt(0, &Refusal{Code: "NET-001", RetryAfter: time.Second})
	if r := b.left(time.Minute); r == nil || r.Code != "AUTH-003" {
		t.Errorf("a shorter refusal replaced the longer: %v", r)
	}
	if r := b.left(MaxRetryAfter); r != nil {
		t.Errorf("still %v after the backoff", r.RetryAfter)
	}
}

func TestBackoff_AppliesToRejectionsAndEndsWithAnyGrant(t *testing.T) {
	s := NewStore(NewClock(nil))
	e := s.mustAcquire(t, Want{}, 1)
	a, err := s.ask(t.Context(), testKey, fillWithID(1, time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	s.AdoptRefusal(testKey, &Refusal{Code: "AUTH-003", RetryAfter: time.Minute})
	_, err = s.Acquire(t.Context(), testKey, rejectedBy(e.Stamp, 'x'), func(context.Context) (Seal, error) {
		t.Error("asked the provider within a backoff")
		return nil, ErrClosed
	})
	if r, ok := errors.AsType[*Refusal](err); !ok || r.Code != "AUTH-003" {
		t.Errorf("got %v", err)
	}
	if _, err := s.AdmitAs(testKey, rejectedBy(e.Stamp, 'x'), a, 0); !errors.As(err, new(*CooldownError)) || s.Backoff(testKey) != nil {
		t.Errorf("%v and the backoff %v after a grant", err, s.Backoff(testKey))
	}
}

// longestBackoffAfterMerge lets a store fail ten times, merges a peer's entry of the given age, and
// measures the next backoff. It returns the longest result of 50 runs.
func longestBackoffAfterMerge(age time.Duration) (longest time.Duration) {
	for range 50 {
		s := NewStore(NewClock(nil))
		for range 10 {
			time.Sleep(s.startBackoff(testKey, Want{}, s.clock.Now(), &Refusal{Code: "NET-002", Reach: Unreachable}).RetryAfter)
		}
		s.Merge(testKey, withAge(makeEntry(1, 1, time.Hour), age))
		longest = max(longest, s.startBackoff(testKey, Want{}, s.clock.Now(), &Refusal{Code: "AUTH-003"}).RetryAfter)
	}
	return longest
}

func TestStore_BackoffGrowsNoFurtherOnceAnotherNodeHasBeenGrantedAToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if longest := longestBackoffAfterMerge(time.Millisecond); longest > 3*MinBackoff {
			t.Errorf("a backoff of %v, as if no token had been granted since the last one", longest)
		}
		if longest := longestBackoffAfterMerge(time.Hour); longest <= 3*MinBackoff {
			t.Errorf("at most %v, although the token was requested before all refusals", longest)
		}
	})
}

func TestBackoff_GrowsWithinItsBounds(t *testing.T) {
	for range 200 {
		var b Backoff
		now := time.Duration(0)
		for range 10 {
			r := b.recordRefusal(now, 0, &Refusal{Code: "AUTH-003"})
			if r.RetryAfter < MinBackoff || r.RetryAfter > MaxBackoff {
				t.Fatalf("backoff %v is out of bounds", r.RetryAfter)
			}
			now += r.RetryAfter
		}
	}
}

// A ProviderDown backoff and a shorter backoff from a 429 are running at the same time. An operator
// may override the first, but must obey the second, whichever the node learned of first.
func TestStore_OperatorObeysAProviderOrderedBackoffDuringAnOutage(t *testing.T) {
	ordered := &Refusal{Code: "AUTH-003", RetryAfter: 20 * time.Second}
	down := &Refusal{Code: "AUTH-003", Reach: ProviderDown, RetryAfter: time.Minute}
	for _, received := range [][]*Refusal{{ordered, down}, {down, ordered}, {down, ordered, down, ordered}} {
		synctest.Test(t, func(t *testing.T) {
			s := NewStore(NewClock(nil))
			for _, r := range received {
				s.AdoptRefusal(testKey, r)
			}
			if r := s.Backoff(testKey); r == nil || r.RetryAfter != time.Minute {
				t.Errorf("%v holds, want the longer one", r)
			}
			if r := s.BlockingBackoff(testKey, Want{Insists: true}); r == nil || r.RetryAfter != 20*time.Second {
				t.Errorf("%v applies to an operator, want the backoff that the provider ordered", r)
			}
			time.Sleep(21 * time.Second)
			if r := s.BlockingBackoff(testKey, Want{Insists: true}); r != nil {
				t.Errorf("%v still holds for an operator", r)
			}
		})
	}
}

func TestStore_NewerTokenEndsAProviderDownBackoff(t *testing.T) {
	for name, c := range map[string]struct {
		reach Reach
		age   time.Duration // age of the peer's token; this node's own request failed 10 s ago
		ends  bool
	}{
		"down":                            {ProviderDown, time.Second, true},
		"down, but the token is older":    {ProviderDown, 11 * time.Second, false},
		"backoff ordered by the provider": {ProviderRefused, time.Second, false},
		"unreachable from this node":      {Unreachable, time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := NewStore(NewClock(nil))
			s.startBackoff(testKey, Want{}, 0, &Refusal{Code: "AUTH-003", Reach: c.reach, RetryAfter: time.Minute})
			time.Sleep(10 * time.Second)
			s.Merge(testKey, withAge(makeEntry(1, 1, time.Hour), c.age))
			if left := s.Backoff(testKey); (left == nil) != c.ends {
				t.Errorf("%s: the backoff is %v", name, left)
			}
		})
	}
}

// backoffsOf returns the lengths of 20 consecutive backoffs that a caller with want gets, if each
// of its token requests fails with refusal. The store holds an entry with the lifetime ttl, unless
// that is 0.
func backoffsOf(t *testing.T, ttl time.Duration, want Want, refusal Refusal) (delays []time.Duration) {
	t.Helper()
	s := NewStore(NewClock(nil))
	s.Merge(testKey, makeEntry(1, 1, ttl))
	for range 20 {
		_, err := s.Acquire(t.Context(), testKey, want, func(context.Context) (Seal, error) { return nil, &refusal })
		delays = append(delays, AsRefusal(err).RetryAfter)
		time.Sleep(AsRefusal(err).RetryAfter)
	}
	return delays
}

func TestStore_BackoffStaysShortOnlyInAnOutageWithoutAUsableToken(t *testing.T) {
	stale := makeEntry(1, 1, time.Hour).Stamp
	for name, c := range map[string]struct {
		ttl     time.Duration
		want    Want
		refusal Refusal
		grows   bool
	}{
		"down":                      {refusal: Refusal{Reach: ProviderDown}},
		"unanswered":                {refusal: Refusal{Reach: Unanswered}},
		"unreachable":               {refusal: Refusal{Reach: Unreachable}},
		"down, token is rejected":   {ttl: time.Hour, want: rejectedBy(stale, 'x'), refusal: Refusal{Reach: ProviderDown}},
		"down, token is usable":     {ttl: time.Hour, want: Want{Stale: stale}, refusal: Refusal{Reach: ProviderDown}, grows: true},
		"refused by the provider":   {refusal: Refusal{Reach: ProviderRefused}, grows: true},
		"throttled on this machine": {refusal: Refusal{Reach: Unanswered, Deliberate: true}, grows: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var longest time.Duration
			for range 20 {
				delays := backoffsOf(t, c.ttl, c.want, c.refusal)
				if longest = max(longest, slices.Max(delays)); !c.grows && slices.Min(delays[1:]) < 4*time.Second {
					t.Errorf("%s: backoffs of %v, want about 5 s after the first", name, delays)
				}
			}
			if c.grows && longest < MaxBackoff/2 || !c.grows && longest > 5*time.Second {
				t.Errorf("%s: the longest backoff is %v", name, longest)
			}
		})
	}
}

func TestStore_OutageBackoffEndsWithTheToken(t *testing.T) {
	const ttl = 40 * time.Second
	synctest.Test(t, func(t *testing.T) {
		for range 50 {
			var now time.Duration
			for _, delay := range backoffsOf(t, ttl, Want{Stale: makeEntry(1, 1, ttl).Stamp}, Refusal{Reach: ProviderDown}) {
				if now += delay; now > ttl && delay > 5*time.Second {
					t.Fatalf("a backoff of %v ends %v after the token", delay, now-ttl)
				}
			}
		}
	})
}

func TestBackoff_OnlyAnotherNodesOutageSavesTheSecondOpinion(t *testing.T) {
	down := Refusal{Code: "AUTH-003", Reach: ProviderDown, RetryAfter: 5 * time.Second}
	noResponse := Refusal{Code: "AUTH-003", Reach: Unanswered}
	blockPage := Refusal{Code: "AUTH-002", Reach: Unanswered, RetryAfter: 30 * time.Second}
	byPeer := func(b *Backoff) { b.adoptFromPeer(0, &down) }
	for name, c := range map[string]struct {
		before func(b *Backoff)
		at     time.Duration
		result Refusal
		want   Reach
	}{
		"a peer's outage":             {byPeer, 6 * time.Second, noResponse, ProviderDown},
		"more than a minute later":    {byPeer, 66 * time.Second, noResponse, Unanswered},
		"a block page":                {byPeer, 6 * time.Second, blockPage, Unanswered},
		"a token has ended it":        {func(b *Backoff) { byPeer(b); b.recordGrant(time.Second) }, 6 * time.Second, noResponse, Unanswered},
		"its own outage":              {func(b *Backoff) { b.recordRefusal(0, 0, &down) }, 6 * time.Second, noResponse, Unanswered},
		"its own, repeated by a peer": {func(b *Backoff) { b.recordRefusal(0, 0, &down); byPeer(b) }, 6 * time.Second, noResponse, Unanswered},
	} {
		var b Backoff
		c.before(&b)
		if got := b.continueOutage(c.at, &c.result).Reach; got != c.want {
			t.Errorf("%s: the reach is %v, want %v", name, got, c.want)
		}
	}
}
