//go:build chaos

package processes

import (
	"context"
	"net/http"
	"time"

	"orthanc-oauth/chaos/storm"
	"orthanc-oauth/internal/testkit/idptest"
)

// refusals are the faults in which an archive refuses what the provider stands by,
// or the provider ends what others use.
func refusals() []kind {
	const s = time.Second
	down, slow, repeats := idptest.Answer{Kind: idptest.Refuse, Status: 503, Error: "temporarily_unavailable"}, idptest.Answer{Delay: 5 * s}, idptest.Answer{Repeat: true}
	return []kind{
		{"archive refuses a good token", 4, 3 * s, 12 * s, false, denies(http.StatusUnauthorized, true, nil)},
		{"the same, provider 503", 3, 3 * s, 8 * s, false, denies(http.StatusUnauthorized, true, &down)},
		{"the same, provider slow", 3, 3 * s, 8 * s, false, denies(http.StatusUnauthorized, true, &slow)},
		{"the same, provider repeats", 2, 3 * s, 12 * s, false, denies(http.StatusUnauthorized, true, &repeats)},
		{"archive refuses everything", 2, 3 * s, 12 * s, false, denies(http.StatusUnauthorized, false, nil)},
		{"archive forbids", 2, 3 * s, 12 * s, false, denies(http.StatusForbidden, true, nil)},
		{"archive redirects to a login", 2, 3 * s, 12 * s, false, denies(http.StatusFound, true, nil)},
		{"one live token per client", 2, 3 * s, 12 * s, false, (*breaker).single},
		{"token invalidated by hand", 3, 0, 0, false, (*breaker).invalidate},
	}
}

// denies lets one archive of a key refuse by itself while the provider answers in
// some way (nil: as ever): every token, or those that it had accepted.
func denies(status int, seen bool, a *idptest.Answer) func(s *breaker, ctx context.Context, p plan) error {
	return func(s *breaker, ctx context.Context, p plan) error {
		d := &s.w.out.gates[p.key][p.percent%gates]
		if !d.busy.TryLock() {
			return storm.ErrBusy
		}
		defer d.busy.Unlock()
		refuse := func() {
			undo := s.w.out.deny(d, idptest.GateScript{Refuse: status, RefuseSeen: seen})
			defer undo()
			storm.Pause(ctx, p.duration)
		}
		if a == nil {
			refuse()
			return nil
		}
		begin := func() error { s.w.out.behave(*a); refuse(); return nil }
		return s.Provider(ctx, 0, begin, func() error { s.w.out.behave(idptest.Answer{}); return nil })
	}
}

func (s *breaker) single(ctx context.Context, p plan) error {
	set := func(on bool) func() error { return func() error { s.w.out.single(on); return nil } }
	return s.Provider(ctx, p.duration, set(true), set(false))
}

// invalidate deletes a key's token through one node.
func (s *breaker) invalidate(ctx context.Context, p plan) error {
	return s.held(ctx, p, func(n *node) error {
		s.idpBook.Lock()
		defer s.idpBook.Unlock()
		defer s.w.out.deleting(p.key)()
		asking, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		_, err := n.ask(asking, http.MethodPost, n.admin+"/dicomweb-oauth/servers/"+p.key+"/invalidate")
		return err
	})
}
