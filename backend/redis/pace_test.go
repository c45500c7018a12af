package redis_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/redistest"
)

// fillWithID is a provider whose next acquisition has an id that a test chooses.
func fillWithID(id byte) backend.FillFunc {
	return func(context.Context) (backend.Seal, error) { return sealOf(backend.ID{id}, lifetime), nil }
}

// cooldownKey is where the pause of a server stands.
func cooldownKey(server backend.Server) string { return valueKey() + ":pace:" + server.String() }

// awaitStored waits until other nodes are given an acquisition.
func awaitStored(t *testing.T, s *redistest.Server, stamp backend.Stamp) {
	t.Helper()
	m := newMember(t, configFor(s))
	eventually(t, func() error {
		e, err := m.Get(t.Context(), key)
		return errorUnless(err == nil && e.Stamp == stamp, fmt.Sprintf("redis holds %v (%v), want %v", e.Stamp, err, stamp))
	})
}

// 1. Two nodes hold a live token each, since one of them does without Redis. The
// provider ends both.
// 2. A's is refused and replaced, and the pause begins.
// 3. B has Redis again and offers its token, whose generation is the higher one.
// 4. A adopts it and is refused again: that token was asked for before the one
// which the pause follows, so its user need not wait.
// 5. What is acquired then has to.
func TestCooldown_TwoTokensRevokedAtOnceAreBothReplaced(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	var wire cuttableLink
	cfg := configFor(s)
	cfg.Options.Dial = wire.dial
	a, b := newMember(t, configFor(s)), newMember(t, cfg)
	wire.disconnect()
	first := mustFill(t, a, backend.Stamp{}, fillWithID(1))
	var other backend.Entry
	for id := range byte(3) {
		other = mustFill(t, b, other.Stamp, fillWithID(10+id))
	}
	<-time.After(2 * backend.PaceMargin)

	p := &fakeProvider{}
	second := mustReplace(t, a, rejectedBy(first.Stamp, serverX), p.fill)
	wire.reconnect()
	awaitStored(t, s, other.Stamp)
	if e := mustFill(t, a, second.Stamp, p.fill); e.Stamp != other.Stamp {
		t.Fatalf("adopted %v, want %v", e.Stamp, other.Stamp)
	}
	third := mustReplace(t, a, rejectedBy(other.Stamp, serverX), p.fill)
	p.wantCalls(t, 2)
	mustHitCooldown(t, a, rejectedBy(third.Stamp, serverX))
	mustHitCooldown(t, b, rejectedBy(third.Stamp, serverX))
}

// 1. A's token is refused while Redis is away from A, which acquires another one
// for itself.
// 2. A has Redis again and offers it. Both it and the pause have aged meanwhile.
// 3. It is refused: the 401 means "not allowed", and nobody may go on acquiring.
func TestCooldown_ReplacementDuringAnOutageIsCountedAfterwards(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	var wire cuttableLink
	cfg := configFor(s)
	cfg.Options.Dial = wire.dial
	a, b := newMember(t, cfg), newMember(t, configFor(s))
	first := mustFill(t, a, backend.Stamp{}, fillWithID(1))
	wire.disconnect()
	p := &fakeProvider{}
	second := mustReplace(t, a, rejectedBy(first.Stamp, serverX), p.fill)
	mustHitCooldown(t, a, rejectedBy(second.Stamp, serverX))
	<-time.After(2 * backend.PaceMargin)
	wire.reconnect()
	awaitStored(t, s, second.Stamp)
	for range 10 {
		mustHitCooldown(t, a, rejectedBy(second.Stamp, serverX))
		if left := mustHitCooldown(t, b, rejectedBy(second.Stamp, serverX)); left > backend.MinPace-2*backend.PaceMargin {
			t.Fatalf("%v left of a pause that began %v ago", left, 2*backend.PaceMargin)
		}
	}
	p.wantCalls(t, 1)
}

// Replacements that nobody had to wait for count as well. The pause after a plain
// 401 has a limit, and that after what may be about the request is the token's life.
func TestCooldown_DoublesUpToItsLimit(t *testing.T) {
	s := redistest.Start(t)
	m := newMember(t, configFor(s))
	for _, doubtful := range []bool{false, true} {
		p := &fakeProvider{}
		e := mustFill(t, m, backend.Stamp{}, p.fill)
		pause := backend.MinPace
		for range 9 {
			w := rejectedBy(e.Stamp, serverX)
			w.Refused.Doubtful, w.Refused.Due = doubtful, true
			e = mustReplace(t, m, w, p.fill)
			w = rejectedBy(e.Stamp, serverX)
			w.Refused.Doubtful = doubtful
			if left := mustHitCooldown(t, m, w); left > pause || left < pause-generousTimeout {
				t.Errorf("doubtful %v: %v left of a pause of %v", doubtful, left, pause)
			}
			pause = min(2*pause, w.Refused.MaxPause(lifetime))
		}
	}
}

// What counts is what Redis holds: the age when it was stored, and the time
// since. What does not say is as good as new.
func TestCooldown_TokenAgeComesFromTheHeader(t *testing.T) {
	s := redistest.Start(t)
	m := newMember(t, configFor(s))
	id := backend.ID{0xab}
	for _, c := range []struct {
		fields, px string
		older      bool
	}{
		{" px=3600000 age=60000", "3600000", true},
		{" px=3600000 age=60000 later=1", "3600000", true},
		{" px=3600000 later=1 age=60000", "3600000", true},
		{" px=3600000 age=0", "3540000", true}, // in Redis for a minute
		{" px=3600000 age=0", "3600000", false},
		{" px=3600000", "3540000", false},
		{" age=60000", "3600000", false},
		{" px=3600000 age=x", "3540000", false},
		{" px=3600000 age=-60000", "3600000", false},
		{"", "3600000", false},
	} {
		t.Run(c.fields, func(t *testing.T) {
			s.Do("FLUSHALL")
			p := &fakeProvider{}
			first := mustFill(t, m, backend.Stamp{}, p.fill)
			second := mustReplace(t, m, rejectedBy(first.Stamp, serverX), p.fill)
			other := backend.Stamp{Gen: second.Gen + 1, ID: id}
			s.Do("SET", valueKey(), fmt.Sprintf("oo1 %016x %s%s\nsealed", other.Gen, id, c.fields), "PX", c.px)
			if !c.older {
				mustHitCooldown(t, m, rejectedBy(other, serverX))
				return
			}
			mustReplace(t, m, rejectedBy(other, serverX), p.fill)
		})
	}
}

// A pause that is no pause of ours keeps nobody waiting, and the next replacement
// begins a good one.
func TestCooldown_ForeignValuesAreIgnored(t *testing.T) {
	s := redistest.Start(t)
	for name, put := range map[string][]string{
		"text":           {"SET", cooldownKey(serverX), "a pause of another program"},
		"empty":          {"SET", cooldownKey(serverX), ""},
		"a list":         {"RPUSH", cooldownKey(serverX), "1 2 3"},
		"oversized":      {"SET", cooldownKey(serverX), "1 2 " + fmt.Sprintf("%01000d", 3)},
		"pause too long": {"SET", cooldownKey(serverX), "1 9000000000000000 1", "PX", "3600000"},
		"over long ago":  {"SET", cooldownKey(serverX), "1 30000 0000000000000001", "PX", "3600000"},
	} {
		t.Run(name, func(t *testing.T) {
			s.Do("FLUSHALL")
			m := newMember(t, configFor(s))
			p := &fakeProvider{}
			first := mustFill(t, m, backend.Stamp{}, p.fill)
			s.Do(put...)
			second := mustReplace(t, m, rejectedBy(first.Stamp, serverX), p.fill)
			left := mustHitCooldown(t, m, rejectedBy(second.Stamp, serverX))
			if limit := 2 * backend.MinPace; left > limit {
				t.Errorf("%v left, want at most %v", left, limit)
			}
			if err := m.Confirm(t.Context(), key, second.Stamp, serverX); err != nil {
				t.Fatal(err)
			}
			mustReplace(t, m, rejectedBy(second.Stamp, serverX), p.fill)
			p.wantCalls(t, 3)
		})
	}
}

// Redis has failed over to a server whose clock is an hour behind: the pause is
// then held from its beginning once more, and no longer.
func TestCooldown_SlowServerClockReportsAtMostOnePeriod(t *testing.T) {
	s := redistest.Start(t)
	m := newMember(t, configFor(s))
	p := &fakeProvider{}
	first := mustFill(t, m, backend.Stamp{}, p.fill)
	second := mustReplace(t, m, rejectedBy(first.Stamp, serverX), p.fill)
	at := time.Now().Add(time.Hour).UnixMilli()
	s.Do("SET", cooldownKey(serverX), fmt.Sprintf("%d 30000 %016x", at, second.Gen), "PX", "3600000")
	if left := mustHitCooldown(t, m, rejectedBy(second.Stamp, serverX)); left > backend.MinPace {
		t.Errorf("%v left of a pause of %v", left, backend.MinPace)
	}
}

// Each complaint is answered for its own server, however many others wait in the
// same process.
func TestCooldown_ConcurrentServersGetTheirOwnErrors(t *testing.T) {
	s := redistest.Start(t)
	m := newMember(t, configFor(s))
	p := &fakeProvider{}
	e := mustFill(t, m, backend.Stamp{}, p.fill)
	const servers = 30
	for i := range byte(servers) {
		e = mustReplace(t, m, rejectedBy(e.Stamp, backend.Server{i}), p.fill)
	}
	done := make(chan error, servers)
	for i := range byte(servers) {
		go func() {
			_, err := m.Fill(t.Context(), key, rejectedBy(e.Stamp, backend.Server{i}), p.fill)
			done <- err
		}()
	}
	for range servers {
		if err := <-done; !isCooldownError(err) {
			t.Errorf("got %v, want Paced", err)
		}
	}
	p.wantCalls(t, servers+1)
}
