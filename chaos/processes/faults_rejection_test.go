//go:build chaos

package processes

import (
	"context"
	"net/http"
	"time"

	"orthanc-oauth/chaos/storm"
	"orthanc-oauth/internal/testkit/idptest"
)

// rejectionFaultKinds returns the faults in which an archive rejects valid tokens, or a token in
// use is revoked or deleted.
func rejectionFaultKinds() []faultKind {
	const fi = time.Second
	down, slow, repeats := idptest.Response{Kind: idptest.Refuse, Status: 503, Error: "temporarily_unavailable"}, idptest.Response{Delay: 5 * fi}, idptest.Response{Repeat: true}
	return []faultKind{
		{"archive refuses a good token", 4, 3 * fi, 12 * fi, false, rejectionFault(http.StatusUnauthorized, true, nil)},
		{"the same, provider 503", 3, 3 * fi, 8 * fi, false, rejectionFault(http.StatusUnauthorized, true, &down)},
		{"the same, provider slow", 3, 3 * fi, 8 * fi, false, rejectionFault(http.StatusUnauthorized, true, &slow)},
		{"the same, provider repeats", 2, 3 * fi, 12 * fi, false, rejectionFault(http.StatusUnauthorized, true, &repeats)},
		{"archive refuses everything", 2, 3 * fi, 12 * fi, false, rejectionFault(http.StatusUnauthorized, false, nil)},
		{"archive forbids", 2, 3 * fi, 12 * fi, false, rejectionFault(http.StatusForbidden, true, nil)},
		{"archive redirects to a login", 2, 3 * fi, 12 * fi, false, rejectionFault(http.StatusFound, true, nil)},
		{"one live token per client", 2, 3 * fi, 12 * fi, false, (*faultInjector).providerKeepsOneToken},
		{"token invalidated by hand", 3, 0, 0, false, (*faultInjector).invalidateToken},
	}
}

// rejectionFault returns a fault in which one archive of a key rejects valid tokens with the given
// status: all tokens or, if onlyAccepted is set, those that it has accepted before. If a is not
// nil, the provider gives that response meanwhile.
func rejectionFault(status int, onlyAccepted bool, a *idptest.Response) func(fi *faultInjector, ctx context.Context, p faultPlan) error {
	return func(fi *faultInjector, ctx context.Context, p faultPlan) error {
		gate := &fi.w.services.gates[p.key][p.percent%archivesPerKey]
		if !gate.busy.TryLock() {
			return storm.ErrBusy
		}
		defer gate.busy.Unlock()
		reject := func() {
			undo := fi.w.services.startRejecting(gate, idptest.GateScript{RejectStatus: status, RejectSeen: onlyAccepted})
			defer undo()
			storm.Pause(ctx, p.duration)
		}
		if a == nil {
			reject()
			return nil
		}
		begin := func() error { fi.w.services.setProviderAnswer(*a); reject(); return nil }
		return fi.Provider(ctx, 0, begin, func() error { fi.w.services.setProviderAnswer(idptest.Response{}); return nil })
	}
}

func (fi *faultInjector) providerKeepsOneToken(ctx context.Context, p faultPlan) error {
	set := func(on bool) func() error { return func() error { fi.w.services.setSingleToken(on); return nil } }
	return fi.Provider(ctx, p.duration, set(true), set(false))
}

// invalidateToken deletes a key's token through one node.
func (fi *faultInjector) invalidateToken(ctx context.Context, p faultPlan) error {
	return fi.withReservedNode(ctx, p, func(n *nodeProcess) error {
		fi.revokeMu.Lock()
		defer fi.revokeMu.Unlock()
		defer fi.w.services.recordDelete(p.key)()
		requestCtx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		_, err := n.doRequest(requestCtx, http.MethodPost, n.admin+"/dicomweb-oauth/servers/"+p.key+"/invalidate")
		return err
	})
}
