package redis_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/redistest"
)

// grants is a provider whose next acquisition has an id that a test chooses.
func grants(id byte) backend.FillFunc {
	return func(context.Context) (backend.Seal, error) { return sealOf(backend.ID{id}, life), nil }
}

// paceKey is where the pause of a server stands.
func paceKey(server backend.Server) string { return valueKey() + ":pace:" + server.String() }

// found waits until other nodes are given an acquisition.
func found(t *testing.T, s *redistest.Server, stamp backend.Stamp) {
	t.Helper()
	m := member(t, on(s))
	eventually(t, func() error {
		e, err := m.Get(t.Context(), key)
		return want(err == nil && e.Stamp == stamp, fmt.Sprintf("redis holds %v (%v), want %v", e.Stamp, err, stamp))
	})
}

// 1. Two nodes hold a live token each, since one of them does without Redis. The
// provider ends both.
// 2. A's is refused and replaced, and the pause begins.
// 3. B has Redis again and offers its token, whose generation is the higher one.
// 4. A adopts it and is refused again: that token was asked for before the one
// which the pause follows, so its user need not wait.
// 5. What is acquired then has to.
func TestPace_TwoLiveTokensEndedAtOnceKeepNobodyWaiting(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	var wire link
	cfg := on(s)
	cfg.Options.Dial = wire.dial
	a, b := member(t, on(s)), member(t, cfg)
	wire.down()
	first := must(t, a, backend.Stamp{}, grants(1))
	var other backend.Entry
	for id := range byte(3) {
		other = must(t, b, other.Stamp, grants(10+id))
	}
	<-time.After(2 * backend.PaceMargin)

	p := &idp{}
	second := replaced(t, a, complaint(first.Stamp, x), p.fill)
	wire.up()
	found(t, s, other.Stamp)
	if e := must(t, a, second.Stamp, p.fill); e.Stamp != other.Stamp {
		t.Fatalf("adopted %v, want %v", e.Stamp, other.Stamp)
	}
	third := replaced(t, a, complaint(other.Stamp, x), p.fill)
	p.asked(t, 2)
	paced(t, a, complaint(third.Stamp, x))
	paced(t, b, complaint(third.Stamp, x))
}

// 1. A's token is refused while Redis is away from A, which acquires another one
// for itself.
// 2. A has Redis again and offers it. Both it and the pause have aged meanwhile.
// 3. It is refused: the 401 means "not allowed", and nobody may go on acquiring.
func TestPace_WhatWasReplacedWithoutRedisIsCountedOnceItIsBack(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	var wire link
	cfg := on(s)
	cfg.Options.Dial = wire.dial
	a, b := member(t, cfg), member(t, on(s))
	first := must(t, a, backend.Stamp{}, grants(1))
	wire.down()
	p := &idp{}
	second := replaced(t, a, complaint(first.Stamp, x), p.fill)
	paced(t, a, complaint(second.Stamp, x))
	<-time.After(2 * backend.PaceMargin)
	wire.up()
	found(t, s, second.Stamp)
	for range 10 {
		paced(t, a, complaint(second.Stamp, x))
		if left := paced(t, b, complaint(second.Stamp, x)); left > backend.MinPace-2*backend.PaceMargin {
			t.Fatalf("%v left of a pause that began %v ago", left, 2*backend.PaceMargin)
		}
	}
	p.asked(t, 1)
}

// Replacements that nobody had to wait for count as well. The pause after a plain
// 401 has a limit, and that after what may be about the request is the token's life.
func TestPace_DoublesUpToItsLimit(t *testing.T) {
	s := redistest.Start(t)
	m := member(t, on(s))
	for _, doubtful := range []bool{false, true} {
		p := &idp{}
		e := must(t, m, backend.Stamp{}, p.fill)
		pause := backend.MinPace
		for range 9 {
			w := complaint(e.Stamp, x)
			w.Refused.Doubtful, w.Refused.Due = doubtful, true
			e = replaced(t, m, w, p.fill)
			w = complaint(e.Stamp, x)
			w.Refused.Doubtful = doubtful
			if left := paced(t, m, w); left > pause || left < pause-patience {
				t.Errorf("doubtful %v: %v left of a pause of %v", doubtful, left, pause)
			}
			pause = min(2*pause, w.Refused.MaxPause(life))
		}
	}
}

// What counts is what Redis holds: the age when it was stored, and the time
// since. What does not say is as good as new.
func TestPace_AgeIsJudgedByTheHeader(t *testing.T) {
	s := redistest.Start(t)
	m := member(t, on(s))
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
			p := &idp{}
			first := must(t, m, backend.Stamp{}, p.fill)
			second := replaced(t, m, complaint(first.Stamp, x), p.fill)
			other := backend.Stamp{Gen: second.Gen + 1, ID: id}
			s.Do("SET", valueKey(), fmt.Sprintf("oo1 %016x %s%s\nsealed", other.Gen, id, c.fields), "PX", c.px)
			if !c.older {
				paced(t, m, complaint(other, x))
				return
			}
			replaced(t, m, complaint(other, x), p.fill)
		})
	}
}

// A pause that is no pause of ours keeps nobody waiting, and the next replacement
// begins a good one.
func TestPace_ForeignOnesHoldNobody(t *testing.T) {
	s := redistest.Start(t)
	for name, put := range map[string][]string{
		"text":           {"SET", paceKey(x), "a pause of another program"},
		"empty":          {"SET", paceKey(x), ""},
		"a list":         {"RPUSH", paceKey(x), "1 2 3"},
		"oversized":      {"SET", paceKey(x), "1 2 " + fmt.Sprintf("%01000d", 3)},
		"pause too long": {"SET", paceKey(x), "1 9000000000000000 1", "PX", "3600000"},
		"over long ago":  {"SET", paceKey(x), "1 30000 0000000000000001", "PX", "3600000"},
	} {
		t.Run(name, func(t *testing.T) {
			s.Do("FLUSHALL")
			m := member(t, on(s))
			p := &idp{}
			first := must(t, m, backend.Stamp{}, p.fill)
			s.Do(put...)
			second := replaced(t, m, complaint(first.Stamp, x), p.fill)
			left := paced(t, m, complaint(second.Stamp, x))
			if most := 2 * backend.MinPace; left > most {
				t.Errorf("%v left, want at most %v", left, most)
			}
			if err := m.Confirm(t.Context(), key, second.Stamp, x); err != nil {
				t.Fatal(err)
			}
			replaced(t, m, complaint(second.Stamp, x), p.fill)
			p.asked(t, 3)
		})
	}
}

// Redis has failed over to a server whose clock is an hour behind: the pause is
// then held from its beginning once more, and no longer.
func TestPace_ClockThatIsBehindProlongsItByOneAtMost(t *testing.T) {
	s := redistest.Start(t)
	m := member(t, on(s))
	p := &idp{}
	first := must(t, m, backend.Stamp{}, p.fill)
	second := replaced(t, m, complaint(first.Stamp, x), p.fill)
	at := time.Now().Add(time.Hour).UnixMilli()
	s.Do("SET", paceKey(x), fmt.Sprintf("%d 30000 %016x", at, second.Gen), "PX", "3600000")
	if left := paced(t, m, complaint(second.Stamp, x)); left > backend.MinPace {
		t.Errorf("%v left of a pause of %v", left, backend.MinPace)
	}
}

// Each complaint is answered for its own server, however many others wait in the
// same process.
func TestPace_ManyServersAtOnceGetTheirOwnAnswers(t *testing.T) {
	s := redistest.Start(t)
	m := member(t, on(s))
	p := &idp{}
	e := must(t, m, backend.Stamp{}, p.fill)
	const servers = 30
	for i := range byte(servers) {
		e = replaced(t, m, complaint(e.Stamp, backend.Server{i}), p.fill)
	}
	done := make(chan error, servers)
	for i := range byte(servers) {
		go func() {
			_, err := m.Fill(t.Context(), key, complaint(e.Stamp, backend.Server{i}), p.fill)
			done <- err
		}()
	}
	for range servers {
		if err := <-done; !isPaced(err) {
			t.Errorf("got %v, want Paced", err)
		}
	}
	p.asked(t, servers+1)
}
