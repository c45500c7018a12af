package node

import (
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/testkit/idptest"
)

func TestOwnRefusal_DegradesOnlyTheRefusedInstanceAndFailsItsDoctor(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	leader, other := startGossipPair(t, env)
	reportsRefusal := func(n *Node) (inStatus, inDoctor bool) {
		status := n.status(t.Context())
		inStatus = status.Status == admin.Degraded && strings.Contains(strings.Join(status.OtherReasons, "\n"), ownRefusalText)
		inDoctor = slices.ContainsFunc(n.checkToken(t.Context(), n.currentState().servers[0]), func(f doctor.Finding) bool {
			return f.State == doctor.StateFailed && strings.Contains(f.Observed, "status 451") && strings.HasPrefix(f.Fix, ownRefusalAdvice)
		})
		return inStatus, inDoctor
	}
	blockPage := idptest.Response{Kind: idptest.HTML, Status: 451} // After a 403, the instance would try another AuthStyle.
	for tokens, want := range []bool{false, true} {
		env.idp.Script(blockPage) // The leader asks first. A delete ends its backoff.
		if _, _, err := leader.tokens.Sources()[0].Invalidate(t.Context()); err != nil {
			t.Fatal(err)
		}
		if inStatus, inDoctor := reportsRefusal(leader); inStatus != want || inDoctor != want {
			t.Errorf("after %d refusals, the status reports them: %v, and doctor: %v", tokens+1, inStatus, inDoctor)
		}
		if inStatus, inDoctor := reportsRefusal(other); inStatus || inDoctor {
			t.Error("the instance that obtained the token reports a refusal")
		}
	}
}
