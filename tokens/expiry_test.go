package tokens

import (
	"math/rand/v2"
	"testing"
	"time"
)

func TestSchedule_IsConsistentForEveryLifetime(t *testing.T) {
	for range 20_000 {
		life := time.Duration(rand.Int64N(int64(24*time.Hour/time.Second))+1) * time.Second
		v := tokenPayload{lifetime: life, jitter: newJitter(life), repeated: rand.N(4) == 0}
		buffer := time.Duration(rand.Int64N(int64(2 * life)))
		end := life + time.Hour
		times := scheduleFor(v, end, buffer)
		start := end - life
		if times.refreshAt > times.usableUntil || times.usableUntil >= end || times.usableUntil < start+life*3/4 {
			t.Fatalf("lifetime %v, buffer %v: refresh at %v, usable until %v, expiry at %v", life, buffer, times.refreshAt, times.usableUntil, end)
		}
		if !v.repeated && times.refreshAt < start+life*6/10 {
			t.Fatalf("life %v buffer %v: renewed after %v", life, buffer, times.refreshAt-start)
		}
		if !v.repeated && times.refreshAt == times.usableUntil {
			t.Fatalf("lifetime %v, buffer %v: no time for a background refresh", life, buffer)
		}
	}
}

func TestSchedule_MatchesTheDocumentation(t *testing.T) {
	for _, c := range []struct{ life, buffer, soft, hard time.Duration }{
		{time.Hour, 5 * time.Minute, 55 * time.Minute, 59 * time.Minute},
		{time.Hour, time.Hour, 48 * time.Minute, 59 * time.Minute},
		{time.Hour, time.Second, 58 * time.Minute, 59 * time.Minute},
		{24 * time.Hour, 5 * time.Minute, 24*time.Hour - 5*time.Minute, 24*time.Hour - time.Minute},
		{time.Minute, 5 * time.Minute, 48 * time.Second, 58800 * time.Millisecond},
		{30 * time.Second, 5 * time.Minute, 20 * time.Second, 29 * time.Second},
		{3 * time.Second, 5 * time.Minute, 2 * time.Second, 2250 * time.Millisecond},
	} {
		if times := scheduleFor(tokenPayload{lifetime: c.life}, c.life, c.buffer); times.refreshAt != c.soft || times.usableUntil != c.hard {
			t.Errorf("%v with buffer %v: %v and %v, want %v and %v", c.life, c.buffer, times.refreshAt, times.usableUntil, c.soft, c.hard)
		}
	}
}
