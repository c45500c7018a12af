//go:build chaos

package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/chaos/history"
)

// tale is a story about refused and deleted tokens.
type tale struct {
	name   string
	o      options
	grants int // acquisitions, at most; 0: not looked at
	story  func(w *world)
	expect func(w *world)        // what else, once the story is over
	tells  func(w *world) string // its figure
}

// tally is what the users of one server got in a span of time.
type tally struct {
	asked, failed, lost int // lost: uploads that were refused
	slowest             time.Duration
	last                time.Duration // when the last failure was over
}

func (t tally) String() string {
	return fmt.Sprintf("%d of %d failed (%d of them uploads that were refused), the last at %.1f s; slowest %v", t.failed, t.asked, t.lost, t.last.Seconds(), t.slowest)
}

func (w *world) tally(s *server, from, to time.Duration) (t tally) {
	for _, r := range w.notes[s.key].requests {
		if r.excused || r.to != s.n || r.began < from || r.began > to {
			continue
		}
		t.asked++
		t.slowest = max(t.slowest, r.over-r.began)
		if r.err != nil {
			t.failed++
			t.last = max(t.last, r.over)
		}
		if r.request().Lost() {
			t.lost++
		}
	}
	return t
}

func (w *world) x() *server { return w.servers[0][0] }
func (w *world) y() *server { return w.servers[0][1] }

const ever = 24 * time.Hour

// unharmedY demands that nobody at the second server noticed anything.
func unharmedY(w *world) {
	if t := w.tally(w.y(), 0, ever); t.failed > 0 || t.slowest > history.HeldBound {
		w.judge.violated(unharmed, "the server that takes the token: %v", t)
	}
}

func tellsBoth(w *world) string {
	return fmt.Sprintf("x: %v\ny: %v", w.tally(w.x(), 0, ever), w.tally(w.y(), 0, ever))
}

// wellAgain demands that nothing fails from an instant of the story on.
func wellAgain(from time.Duration) func(w *world) {
	return func(w *world) {
		for _, s := range w.servers[0] {
			if t := w.tally(s, from, ever); t.failed > 0 {
				w.judge.violated(available, "%v after all is well: %v", s, t)
			}
		}
	}
}

// wellAgainButUploads is wellAgain where each renewal may cost an upload of a node.
func wellAgainButUploads(from time.Duration) func(w *world) {
	return func(w *world) {
		for _, s := range w.servers[0] {
			if t := w.tally(s, from, ever); t.failed > t.lost {
				w.judge.violated(available, "%v after all is well: %v", s, t)
			}
		}
	}
}

func both(a, b func(w *world)) func(w *world) { return func(w *world) { a(w); b(w) } }

// xRefuses lets the first server refuse the token in service while something is
// the matter with the provider, and then for a while while nothing is.
func xRefuses(d time.Duration, change func(p *idp)) func(w *world) {
	return func(w *world) {
		time.Sleep(10 * time.Second)
		w.during("refuses", true, d, func() func() {
			back, undo := w.changeIdP(change), w.refuse(0, 0, only(w.current(0)))
			return func() {
				back()
				w.tasks.Go(func() { time.Sleep(90 * time.Second); undo() })
			}
		})
		time.Sleep(2 * time.Minute)
	}
}

var refusals = []tale{
	{
		name: "33a x refuses a good token: it is replaced, and y takes no notice", o: small(6), grants: 2,
		story: xRefuses(time.Minute, func(*idp) {}), expect: unharmedY, tells: tellsBoth,
	},
	{
		name: "33a x refuses a good token while the provider is down: y takes no notice", o: small(6), grants: 2,
		story:  xRefuses(time.Minute, func(p *idp) { p.mood = mood{status: 503} }),
		expect: both(unharmedY, wellAgain(150*time.Second)), tells: tellsBoth,
	},
	{
		name: "33a x refuses a good token while nobody can connect to the provider: y takes no notice", o: small(6), grants: 2,
		story:  xRefuses(time.Minute, func(p *idp) { p.deaf = true }),
		expect: both(unharmedY, wellAgain(150*time.Second)), tells: tellsBoth,
	},
	{
		name: "33a x refuses a good token while the provider is slow: y takes no notice", o: small(6), grants: 2,
		story:  xRefuses(time.Minute, func(p *idp) { p.latency = 8 * time.Second }),
		expect: both(unharmedY, wellAgain(150*time.Second)), tells: tellsBoth,
	},
	{
		name: "33a x refuses a good token that the provider repeats: y takes no notice", o: small(6), grants: 2,
		story: xRefuses(75*time.Second, func(p *idp) { p.caches = 1 }), expect: unharmedY, tells: tellsBoth,
	},
	{
		name: "33 both servers refuse a good token: one acquisition, and nobody waits for it twice", o: small(6), grants: 2,
		story: func(w *world) {
			time.Sleep(10 * time.Second)
			g := w.current(0)
			w.during("both-refuse", true, 40*time.Second, func() func() {
				x, y := w.refuse(0, 0, only(g)), w.refuse(0, 1, only(g))
				return func() { x(); y() }
			})
		},
		expect: wellAgain(12 * time.Second), tells: tellsBoth,
	},
	{
		name: "34 both servers refuse everything: it never becomes a loop, and ends at once", o: small(6), grants: 6,
		story: func(w *world) {
			time.Sleep(10 * time.Second)
			w.during("refuse-all", true, 3*time.Minute, func() func() { return w.refuseAll(0) })
			time.Sleep(30 * time.Second)
		},
		expect: wellAgain(191 * time.Second), tells: tellsBoth,
	},
	rights("34 every third request to x is not allowed: the pace grows, and y takes no notice", unauthorized, everyThird(), 11),
	rights("34 x refuses every third sending for no reason: y takes no notice", unauthorized, atTimes(), 0),
	rights("33b x forbids every third request, which is about rights: it is replaced at the pace of doubts", forbidden, everyThird(), 6),
	{
		name: "33b x forbids everything it has accepted: it never becomes a loop, and y takes no notice", o: small(6).living(time.Hour), grants: 9,
		story: func(w *world) {
			w.dress(0, forbidden)
			time.Sleep(10 * time.Second)
			w.during("forbids", true, 20*time.Minute, func() func() { return w.refuse(0, 0, everything) })
		},
		expect: unharmedY, tells: tellsBoth,
	},
	{
		name: "33d both archives are 5 s behind the provider: what can be repeated is never refused", o: small(3).living(time.Minute), grants: 5,
		story: isBehind(5 * time.Second), expect: neverRefused, tells: tellsBoth,
	},
	{
		name: "33d an archive that takes no new token for a minute: it is complained about", o: small(3).living(2 * time.Minute),
		story: isBehind(time.Minute), tells: tellsBoth,
	},
	dressed("33b an ended token is told by a 403", forbidden),
	dressed("33b an ended token is told by a redirect to the login", signIn),
	dressed("33b an ended token is told by the login page", signInPage),
}

// isBehind lets both servers take each token only so long after its grant, but for the
// first.
func isBehind(by time.Duration) func(w *world) {
	return func(w *world) {
		time.Sleep(10 * time.Second)
		w.during("behind", true, 150*time.Second, func() func() {
			x, y := w.refuse(0, 0, w.behind(by)), w.refuse(0, 1, w.behind(by))
			return func() { x(); y() }
		})
	}
}

// neverRefused demands that only uploads are lost, one of each node to each new token.
func neverRefused(w *world) {
	for _, s := range w.servers[0] {
		if t := w.tally(s, 0, ever); t.failed > t.lost || t.lost > w.o.nodes*(len(w.idp.grants)-1) {
			w.judge.violated(available, "%v: %v", s, t)
		}
	}
}

// rights are a server's refusals of some requests, whatever their token.
func rights(name string, says no, what sort, grants int) tale {
	return tale{
		name: name, o: small(6).living(time.Hour), grants: grants,
		story: func(w *world) {
			w.dress(0, says)
			time.Sleep(10 * time.Second)
			w.during("rights", true, 10*time.Minute, func() func() { return w.refuse(0, 0, what) })
		},
		expect: unharmedY, tells: tellsBoth,
	}
}

// dressed is a token's end at servers that say no in some way.
func dressed(name string, says no) tale {
	return tale{
		name: name, o: small(6), grants: 2,
		story: func(w *world) {
			w.dress(0, says)
			time.Sleep(20 * time.Second)
			w.once("void", true, func() { w.voids(0) })
			time.Sleep(30 * time.Second)
		},
		expect: wellAgain(30 * time.Second), tells: tellsBoth,
	}
}

func (r tale) run(t *testing.T) *world {
	return simulate(t, r.o, func(w *world) { r.story(w); w.endFaults() }, r.verdict)
}

func (r tale) verdict(w *world) {
	if n := len(w.idp.grants); r.grants > 0 && n > r.grants {
		w.judge.violated(once, "%d acquisitions, at most %d are needed", n, r.grants)
	}
	if r.expect != nil {
		r.expect(w)
	}
}

func TestScripts_RefusedTokensAreReplaced(t *testing.T) {
	for _, r := range stories() {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			w := r.run(t)
			t.Logf("%d acquisitions, %d calls, %d uploads lost", len(w.idp.grants), w.idp.calls, w.lost())
			if r.tells != nil {
				t.Log(strings.TrimSpace(r.tells(w)))
			}
		})
	}
}
