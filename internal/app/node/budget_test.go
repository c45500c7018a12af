package node

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/redistest"
)

// Two nodes that share a Redis count their token requests together. A node that starts later
// continues from their count, and all three report when the budget is nearly used up.
func TestBudget_IsFleetWideAndReportedInStatus(t *testing.T) {
	t.Parallel()
	s := redistest.StartPlain(t)
	w := newTestEnv(t)
	settings := redisSettings(s, nil)
	settings["TokenBudget"] = map[string]any{"PerMonth": 2}
	section := w.configSection(secretFile(t, oldSecret), settings)
	a, _ := startNode(t, section)
	b, _ := startNode(t, section)
	mustQuery(t, a)
	mustQuery(t, b)
	w.wantRequests(t, 1)
	for name, n := range map[string]*Node{"a": a, "b": b} {
		if got := n.serverStatus(t.Context())[0].TokenUsage; got.Month != 1 || got.PerMonth != 2 {
			t.Errorf("%s: %+v", name, got)
		}
		if st := n.status(t.Context()); st.Status != "healthy" {
			t.Errorf("%s: %+v", name, st)
		}
	}
	if _, err := b.invalidateToken(t.Context(), b.currentState().servers[0].conf.Name); err != nil {
		t.Fatal(err)
	}
	later, _ := startNode(t, section)
	mustQuery(t, later)
	w.wantRequests(t, 2)
	for name, n := range map[string]*Node{"a": a, "b": b, "later": later} {
		eventually(t, func() error {
			st := n.status(t.Context())
			if st.Status != "degraded" || !strings.Contains(fmt.Sprint(st.Reasons), "2 of 2 tokens requested this month") {
				return errors.New(name + ": " + fmt.Sprint(st.Status, st.Reasons))
			}
			return nil
		})
	}
}
