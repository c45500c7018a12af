//go:build chaos

package sim

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// stories are all about refused, ended and deleted tokens.
func stories() []tale { return slices.Concat(refusals, endings, deletes) }

// worksWithin demands that after an instant nothing that can be repeated fails at
// a server, and that nobody waits longer than for one call of the provider.
func worksWithin(which func(w *world) *server, at, wait time.Duration) func(w *world) {
	return func(w *world) {
		for _, r := range w.notes[0].requests {
			if s := which(w); r.excused || r.to != s.n || r.began < at || r.request().Lost() {
				continue
			}
			if took := r.over - r.began; r.err != nil || took > wait {
				w.judge.violated(available, "%v: the request of %v at %.1f s took %v: %v; in all %v", which(w), r.in, r.began.Seconds(), took, r.err, w.tally(which(w), at, ever))
				return
			}
		}
	}
}

// invalidate deletes a key's token by hand at an instance, which acquires another.
func (w *world) invalidate(in *instance, k int) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	_, _, err := in.doors[k][0].source.Invalidate(ctx)
	w.hist.add(in.String(), "has invalidated the token of key %d: %v", k, err)
}

// halved lets a fleet be in halves for a while, each of which renews its token,
// and does something shortly before it is whole again.
func halved(w *world, before func()) {
	time.Sleep(5 * time.Second)
	w.during("halves", false, 100*time.Second, func() func() {
		undo := w.trouble(cutting(odd))
		w.tasks.Go(func() { time.Sleep(98 * time.Second); before() })
		return undo
	})
}

var endings = []tale{
	{
		name: "x refuses everything for 20 min, then the token ends: y works within one call", o: small(6).living(time.Hour).with(func(o *options) { o.latency = 2 * time.Second }), grants: 11,
		story: func(w *world) {
			time.Sleep(10 * time.Second)
			w.during("refuses-all", true, 20*time.Minute, func() func() { return w.refuse(0, 0, everything) })
			w.once("void", true, func() { w.voids(0) })
			time.Sleep(10 * time.Minute)
		},
		expect: worksWithin((*world).y, 0, 3*time.Second), tells: tellsBoth,
	},
	{
		name: "33 the provider takes 5 s to replace what it ended: ten nodes and their uploads", o: small(10).with(func(o *options) { o.latency, o.uploads = 5*time.Second, 0.5 }), grants: 2,
		story: func(w *world) {
			time.Sleep(20 * time.Second)
			w.once("void", true, func() { w.voids(0) })
			time.Sleep(20 * time.Second)
		},
		expect: func(w *world) {
			worksWithin((*world).y, 0, 6*time.Second)(w)
			if n := w.lost(); n > mostLost {
				w.judge.violated(unharmed, "%d uploads were lost, at most %d are", n, mostLost)
			}
		},
		tells: func(w *world) string { return fmt.Sprintf("%d uploads lost\n%s", w.lost(), tellsBoth(w)) },
	},
	{
		name: "two halves, and both tokens are ended as they meet", o: small(6).living(90 * time.Second), grants: 5,
		story: func(w *world) {
			halved(w, func() {})
			w.once("void", true, func() { w.voids(0) })
			time.Sleep(20 * time.Second)
		},
		expect: worksWithin((*world).y, 107*time.Second, 3*time.Second), tells: tellsBoth,
	},
	{
		name: "two halves, the one's token is ended before they meet and the other's after", o: small(6).living(90 * time.Second), grants: 5,
		story: func(w *world) {
			halved(w, func() {
				w.setIdP(func(p *idp) {
					for i := 0; i < w.o.nodes; i += 2 {
						p.noWay[i]++
					}
				})
				w.mu.Lock()
				defer w.mu.Unlock()
				for _, g := range w.idp.grants {
					if g.by.node.i%2 == 0 && g.stands(w.now()) {
						w.ends(g)
					}
				}
			})
			time.Sleep(time.Second)
			w.setIdP(func(p *idp) { clear(p.noWay) })
			w.once("void", true, func() { w.voids(0) })
			time.Sleep(40 * time.Second)
		},
		expect: worksWithin((*world).y, 108*time.Second, 12*time.Second), tells: tellsBoth,
	},
	{
		name: "a leader that was alone comes back with an ended token that wins: it is replaced at once", o: small(6), grants: 5,
		story: endedTokenWins, expect: wellAgain(35 * time.Second), tells: tellsBoth,
	},
	{
		name: "a refresh is under way when its predecessor is ended: what it brings is taken", o: small(6).living(time.Minute), grants: 2,
		story: func(w *world) {
			duringRefresh(w, func(old *grant) { w.ends(old) })
			time.Sleep(20 * time.Second)
		},
		expect: both(worksWithin((*world).y, 0, 6*time.Second), worksWithin((*world).x, 0, 6*time.Second)), tells: tellsBoth,
	},
	{
		name: "what was under way before is not paced: a refresh brings what has been ended as well", o: small(6).living(time.Minute), grants: 3,
		story: func(w *world) {
			duringRefresh(w, func(*grant) {
				for _, g := range w.idp.grants {
					w.ends(g)
				}
			})
			time.Sleep(20 * time.Second)
		},
		expect: both(worksWithin((*world).y, 0, 12*time.Second), worksWithin((*world).x, 0, 12*time.Second)), tells: tellsBoth,
	},
	{
		name: "a grant is ended as it is made: another is there within seconds", o: small(6), grants: 3,
		story: func(w *world) {
			time.Sleep(20 * time.Second)
			w.once("void", true, func() { w.voids(0); w.setIdP(func(p *idp) { p.stale = 1 }) })
			time.Sleep(time.Minute)
		},
		expect: wellAgain(26 * time.Second), tells: tellsBoth,
	},
	{
		name: "an ended token after a lost Confirm: y does not wait for the pause", o: small(6), grants: 3,
		story: lostConfirm, expect: both(worksWithin((*world).y, 0, 3*time.Second), wellAgain(55*time.Second)), tells: tellsBoth,
	},
	{
		name: "A, A, A: x refuses what the provider repeats for three minutes, y takes no notice", o: small(6), grants: 2,
		story: func(w *world) {
			w.setIdP(func(p *idp) { p.caches = 1 })
			time.Sleep(10 * time.Second)
			w.during("refuses", true, 3*time.Minute, func() func() { return w.refuse(0, 0, only(w.current(0))) })
			time.Sleep(10 * time.Second)
		},
		expect: both(unharmedY, both(wellAgain(191*time.Second), calls(8))), tells: tellsBoth,
	},
	{
		name: "A, B, A, B: two caching nodes behind a balancer, x refuses the token of one", o: small(6), grants: 5,
		story: func(w *world) {
			w.setIdP(func(p *idp) { p.caches = 2 })
			time.Sleep(10 * time.Second)
			w.during("refuses", true, 6*time.Minute, func() func() { return w.refuse(0, 0, only(w.current(0))) })
			time.Sleep(10 * time.Second)
		},
		expect: both(unharmedY, both(worksWithin((*world).x, 0, 3*time.Second), calls(16))), tells: tellsBoth,
	},
	{
		name: "A, A, A: the provider repeats for a minute what it has ended", o: small(6), grants: 2,
		story: func(w *world) {
			w.setIdP(func(p *idp) { p.caches, p.cling = 1, true })
			time.Sleep(10 * time.Second)
			w.during("void", true, time.Minute, func() func() {
				w.voids(0)
				return func() { w.setIdP(func(p *idp) { p.caches, p.cling = 0, false }) }
			})
			time.Sleep(3 * time.Minute)
		},
		expect: both(wellAgain(160*time.Second), calls(8)), tells: tellsBoth,
	},
}

// mostLost is what ten nodes lose at most where the provider takes 5 s to replace
// what it has ended: one upload each, before they have heard of the complaint. In
// ten runs it was 4 to 7; it was 0 to 5 when a refused token was revoked, and 38
// when an upload waited for no longer than 3 s.
const mostLost = 10

func calls(most int) func(w *world) {
	return func(w *world) {
		if w.idp.calls > most {
			w.judge.violated(unpaced, "%d calls of the provider, at most %d are due", w.idp.calls, most)
		}
	}
}

// duringRefresh waits for the first refresh, lets it take 5 s, and does something
// in the midst of it.
func duringRefresh(w *world, act func(old *grant)) {
	time.Sleep(30 * time.Second)
	old := w.current(0)
	w.setIdP(func(p *idp) { p.latency = 5 * time.Second })
	for w.current(0) == old {
		time.Sleep(100 * time.Millisecond)
	}
	time.Sleep(2 * time.Second)
	w.once("void", true, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		act(old)
	})
	time.Sleep(4 * time.Second)
	w.setIdP(func(p *idp) { p.latency = w.o.latency })
}

// lostConfirm lets one node alone complain and replace a token, and be killed while
// its replay is under way, so that nobody hears that it was accepted.
func lostConfirm(w *world) {
	time.Sleep(20 * time.Second)
	w.hush(true)
	time.Sleep(time.Second)
	far := w.order(0)[5]
	w.x().slow = 200 * time.Millisecond
	w.once("void", true, func() { w.voids(0) })
	w.tasks.Go(func() { far.get(0) }) // refused at 0.2 s, a new token at 0.3 s, accepted at 0.5 s
	time.Sleep(400 * time.Millisecond)
	w.once("kill", false, func() { far.node.stop(kill) }) // a new instance might lead, and know of no pause
	time.Sleep(5 * time.Second)
	w.x().slow = 0
	w.hush(false)
	time.Sleep(5 * time.Second)
	w.once("void", true, func() { w.voids(0) })
	w.mu.Lock()
	w.judge.denied[w.x()] = w.now() // its pause is due, as nobody knows that it could end
	w.mu.Unlock()
	time.Sleep(time.Minute)
}

// endedTokenWins lets the leader be alone and get a generation ahead, with a replacement that it
// never sends. Then the others' token ends that one. They meet at 30 s, and only x is used.
func endedTokenWins(w *world) {
	time.Sleep(10 * time.Second)
	all := w.order(0)
	use := func(users []*instance, until time.Duration) {
		for ; w.now() < until; time.Sleep(time.Second) {
			for _, in := range users {
				_ = in.get(0)
			}
		}
	}
	w.hush(true)
	w.setIdP(func(p *idp) { p.single = true })
	w.during("alone", false, 0, func() func() {
		leader := all[0]
		undo := w.trouble(cutting(func(i, j int) bool { return i == leader.node.i || j == leader.node.i }))
		w.invalidate(leader, 0)
		use(all[:1], 20*time.Second)
		w.voids(0)
		_ = leader.ask(0, 0, true) // an upload is not sent again
		time.Sleep(2 * time.Second)
		use(all[1:], 30*time.Second)
		return undo
	})
	use(all, time.Minute)
}
