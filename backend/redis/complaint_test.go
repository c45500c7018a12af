package redis_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/redistest"
)

// waits starts a complaint on a member that finds the lock held by another, and
// returns what comes of it. It has begun to wait by then.
func waits(t *testing.T, s *redistest.Server, m backend.Backend, w backend.Want, fill backend.FillFunc) <-chan answer {
	t.Helper()
	before := scripts(s)
	got := make(chan answer, 1)
	go func() {
		e, err := m.Fill(t.Context(), key, w, fill)
		got <- answer{e, err}
	}()
	eventually(t, func() error { return want(scripts(s) >= before+2, "it has not looked twice") })
	select {
	case a := <-got:
		t.Fatalf("did not wait: %v, %v", a.entry.Stamp, a.err)
	default:
	}
	return got
}

type answer struct {
	entry backend.Entry
	err   error
}

// acquires starts a complaint on a member whose provider answers with seal at
// release.
func acquires(t *testing.T, m backend.Backend, w backend.Want, seal backend.Seal) (got <-chan answer, release func()) {
	t.Helper()
	entered, released, done := make(chan struct{}), make(chan struct{}), make(chan answer, 1)
	go func() {
		e, err := m.Fill(t.Context(), key, w, func(context.Context) (backend.Seal, error) {
			close(entered)
			<-released
			return seal, nil
		})
		done <- answer{e, err}
	}()
	<-entered
	return done, func() { close(released) }
}

// One node replaces a token. Complaints about it on other nodes, of the same server
// and of another, wait for that and cost nothing.
func TestComplaint_WaitsForTheAcquisitionOfAnotherNode(t *testing.T) {
	s := redistest.Start(t)
	a, b, c := member(t, on(s)), member(t, on(s)), member(t, on(s))
	p := &idp{}
	first := must(t, a, backend.Stamp{}, p.fill)
	bystander, hints, ended := member(t, on(s)), map[backend.Server]int{}, make(chan struct{})
	must(t, bystander, backend.Stamp{}, p.fill)
	bystander.Watch(func(_ string, c backend.Change) {
		switch {
		case c.Replacing.Refused != nil && c.Replacing.Stale == first.Stamp:
			hints[c.Replacing.Refused.Server]++
		case c.Entry.ID == backend.ID{7}:
			close(ended)
		}
	})
	listeners(t, s, 2)
	led, release := acquires(t, a, complaint(first.Stamp, x), sealOf(backend.ID{7}, life))
	of := map[string]<-chan answer{
		"the same server": waits(t, s, b, complaint(first.Stamp, x), p.fill),
		"another server":  waits(t, s, c, stranger(first.Stamp, y), p.fill),
	}
	release()
	of["the first complaint"] = led
	for whose, got := range of {
		if r := <-got; r.err != nil || r.entry.ID != (backend.ID{7}) {
			t.Errorf("%s got %v (%v)", whose, r.entry.Stamp, r.err)
		}
	}
	p.asked(t, 1)
	// Messages come in order: those who wait have said so before the end, once each.
	select {
	case <-ended:
	case <-time.After(patience):
		t.Fatal("the end is not heard")
	}
	if len(hints) != 2 || hints[x] != 2 || hints[y] != 1 {
		t.Errorf("hints %v, want two of one server and one of the other", hints)
	}
}

// The provider repeats the refused bytes to the node that asks. A complaint of the
// same server that has waited on another node is paced with it; one of another
// server asks for itself; who does not complain is served them.
func TestComplaint_SameBytesPaceTheirServerOnEveryNode(t *testing.T) {
	s := redistest.Start(t)
	a, b := member(t, on(s)), member(t, on(s))
	p := &idp{}
	first := must(t, a, backend.Stamp{}, p.fill)
	led, release := acquires(t, a, complaint(first.Stamp, x), sealOf(first.ID, life))
	waited := waits(t, s, b, complaint(first.Stamp, x), p.fill)
	release()
	for _, got := range []<-chan answer{led, waited} {
		r := <-got
		if paced, ok := errors.AsType[*backend.CooldownError](r.err); !ok || paced.Left <= 0 || paced.Left > backend.MinPace {
			t.Errorf("got %v (%v), want Paced", r.entry.Stamp, r.err)
		}
	}
	again := must(t, b, backend.Stamp{}, p.fill)
	if again.ID != first.ID || !again.Newer(first.Stamp) {
		t.Errorf("others are served %v, want the bytes of %v again", again.Stamp, first.Stamp)
	}
	// One look tells that there is nothing else, once the reads are over that messages have
	// begun. That the server took these bytes before they were granted again ends no pause.
	confirmed := complaint(first.Stamp, x)
	confirmed.Refused.Confirmed = true
	eventually(t, func() error {
		before := scripts(s)
		paced(t, b, confirmed)
		return want(scripts(s)-before == 1, "it takes more than one look")
	})
	p.asked(t, 1)
	replaced(t, b, complaint(first.Stamp, y), p.fill)
	p.asked(t, 2)
}

// A confirmation that did not reach Redis comes with the next complaint.
func TestComplaint_ConfirmationIsSaidAgain(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	var wire link
	cfg := on(s)
	cfg.Options.Dial = wire.dial
	m := member(t, cfg)
	p := &idp{}
	first := must(t, m, backend.Stamp{}, p.fill)
	second := replaced(t, m, complaint(first.Stamp, x), p.fill)
	wire.down()
	if err := m.Confirm(t.Context(), key, second.Stamp, x); err != nil {
		t.Errorf("a confirmation is best effort: %v", err)
	}
	wire.up()
	eventually(t, func() error {
		ok, reason, _ := m.State()
		return want(ok, "still "+reason)
	})
	paced(t, m, complaint(second.Stamp, x))
	confirmed := complaint(second.Stamp, x)
	confirmed.Refused.Confirmed = true
	third := replaced(t, m, confirmed, p.fill)
	// That confirmation is about the second one only.
	stale := complaint(third.Stamp, x)
	paced(t, m, stale)
	p.asked(t, 3)
}
