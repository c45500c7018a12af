package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/testkit/idptest"
)

func TestOwnRefusal_DegradesOnlyTheRefusedInstanceAndFailsItsDoctor(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	leader, other := startGossipPair(t, env)
	reportsRefusal := func(n *Node) (inStatus, inDoctor bool) {
		status := n.status(t.Context())
		inStatus = status.Status == diagnosis.Degraded && strings.Contains(strings.Join(status.OtherReasons, "\n"), "refuses this instance")
		inDoctor = slices.ContainsFunc(n.checkServer(t.Context(), n.currentState().servers[0], newProbeRound(n, 1)), func(f doctor.Finding) bool {
			return f.State == doctor.StateFailed && strings.Contains(f.Observed, "status 451") && strings.HasPrefix(f.Fix, "compare its key")
		})
		return inStatus, inDoctor
	}
	blockPage := idptest.Response{Kind: idptest.HTML, Status: 451} // After a 403, the instance would try another AuthStyle.
	replaceToken := func() {
		env.idp.Script(blockPage) // The leader asks first. A delete ends its backoff.
		if _, _, err := leader.tokens.Sources()[0].Invalidate(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	replaceToken()
	if inStatus, inDoctor := reportsRefusal(leader); inStatus || inDoctor {
		t.Errorf("after one refusal, the status reports it: %v, and doctor: %v", inStatus, inDoctor)
	}
	// A refusal counts only if the other instance takes over within seconds, so a slow machine may need further
	// ones. The tests of package tokens check the exact number in virtual time.
	eventually(t, func() error {
		replaceToken()
		if inStatus, inDoctor := reportsRefusal(leader); !inStatus || !inDoctor {
			return fmt.Errorf("after repeated refusals, the status reports them: %v, and doctor: %v", inStatus, inDoctor)
		}
		return nil
	})
	if inStatus, inDoctor := reportsRefusal(other); inStatus || inDoctor {
		t.Error("the instance that obtained the token reports a refusal")
	}
}
