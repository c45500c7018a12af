package chaos

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/tokens"
)

// The tests of this file are of testing.md, Unharmed, on real processes: two
// archives take the tokens of one credential, and one of them refuses.

// other is the name of the second archive.
const other = "other"

// twoArchives starts a second gate for the tokens of the world's provider, and
// returns it with what an operator adds for it.
func (w *world) twoArchives(t *testing.T) (second *idptest.Gate, servers map[string]any) {
	t.Helper()
	second = idptest.NewGate(idptest.GateConfig{State: w.state, Handler: idptest.NewTarget(idptest.TargetConfig{})})
	t.Cleanup(second.Close)
	front := listen(t, second, idptest.ServerOptions{})
	also := maps.Clone(w.server())
	also["Url"] = front.URL + "/dicom-web/"
	return second, map[string]any{"Servers": map[string]any{archive: w.server(), other: also}}
}

// backends starts three sidecars on each backend in turn.
func eachBackend(t *testing.T, f func(t *testing.T, start func(w *world, section map[string]any) []*proctest.Sidecar)) {
	t.Run("gossip", func(t *testing.T) {
		t.Parallel()
		f(t, func(w *world, section map[string]any) []*proctest.Sidecar {
			return w.configured(t, 3, func(_ string, s map[string]any) { maps.Copy(s, section) })
		})
	})
	t.Run("redis", func(t *testing.T) {
		t.Parallel()
		tools := needRedis(t)
		f(t, func(w *world, section map[string]any) []*proctest.Sidecar {
			port := w.port(t)
			w.redisAt(t, tools, "redis", port)
			return w.three(t, w.redisSection(port), section)
		})
	})
	t.Run("memory", func(t *testing.T) {
		t.Parallel()
		f(t, func(w *world, section map[string]any) []*proctest.Sidecar {
			return w.three(t, w.section("memory"), section)
		})
	})
}

func (w *world) three(t *testing.T, section, changes map[string]any) (nodes []*proctest.Sidecar) {
	t.Helper()
	maps.Copy(section, changes)
	for _, name := range []string{"a", "b", "c"} {
		nodes = append(nodes, w.sidecar(t, name, section))
	}
	return nodes
}

// manySends is how many requests are sent to each archive while the first refuses:
// some seconds' worth, beyond the first complaints and their pauses of a second.
const manySends = 300

func TestRefusal_ByOneArchiveHarmsNoOther(t *testing.T) {
	t.Parallel()
	for name, provider := range map[string]idptest.Answer{
		"the provider is down":            {Kind: idptest.Raw, Status: http.StatusServiceUnavailable},
		"the provider repeats its token":  {Repeat: true},
		"the provider takes its time":     {Delay: 4 * time.Second},
		"the provider grants another one": {},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			eachBackend(t, func(t *testing.T, start func(*world, map[string]any) []*proctest.Sidecar) {
				w := newWorld(t, worldOptions{})
				_, servers := w.twoArchives(t)
				nodes := start(w, servers)
				for _, n := range nodes {
					must(t, works(t.Context(), n, archive))
					must(t, works(t.Context(), n, other))
				}
				w.idp.Always(provider)
				w.gate.Script(idptest.GateScript{Refuse: http.StatusUnauthorized})
				good, bad := keepSendingTo(t, other, nodes...), keepSendingTo(t, archive, nodes...)
				eventually(t, func(context.Context) error { return enough(manySends, good, bad) })
				bad.stop()
				good.ended(t)
				t.Logf("%d requests to the archive that takes the token, %d failed; %d to the other, %d failed; %d token requests",
					good.sends, len(good.failed), bad.sends, len(bad.failed), w.requests())
				if bad.sends == 0 || len(bad.failed) == 0 {
					t.Error("nothing was refused: the test has shown nothing")
				}
			})
		})
	}
}

// A provider that keeps one live token of each client: instances that share are
// not harmed by each other, and nobody is told to do what they do.
func TestRefusal_OneLiveTokenOfEachClient(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldOptions{})
	w.idp.Single(true)
	w.idp.Always(idptest.Answer{Lifetime: 20 * time.Second})
	nodes := w.sidecars(t, 3, nil)
	tr := keepSending(t, nodes...)
	began := time.Now()
	eventually(t, func(context.Context) error {
		if n := w.requests(); n < 3 {
			return fmt.Errorf("%d token requests", n)
		}
		return nil
	})
	before := tr.count()
	eventually(t, func(context.Context) error { return enough(before+manySends, tr) })
	tr.ended(t)
	took := time.Since(began)
	t.Logf("%d of %d requests answered with %d token requests in %v", tr.sends-len(tr.failed), tr.sends, w.requests(), took)
	// A token of 20 s is renewed after 12 s at the earliest.
	if most := int(took/(12*time.Second)) + 1; w.requests() > most {
		t.Errorf("%d token requests in %v, want at most %d", w.requests(), took, most)
	}
	for _, n := range nodes {
		becomes(t, n.Client, "healthy", "")
	}
}

// With memory each ends the others' token, and nobody knows of the others. Each says
// what helps, and the callers of failed requests are told as well.
func TestRefusal_OneLiveTokenAndNobodyShares(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldOptions{})
	w.idp.Single(true)
	nodes := w.three(t, w.section("memory"), nil)
	tr := keepSending(t, nodes...)
	// One whose new token is ended on the way to the archive is paced for 30 s.
	must(t, proctest.Eventually(t.Context(), 3*patience, func(ctx context.Context) error {
		for _, n := range nodes {
			s, err := status(ctx, n.Client)
			if err != nil || s.Status != "degraded" || !strings.Contains(strings.Join(s.Reasons, "\n"), tokens.HintEndsEarly) {
				return fmt.Errorf("%s: %+v, %w", n.Name, s, err)
			}
		}
		return nil
	}))
	// Whose turn it is to fail changes: budgets decide who has the live token.
	eventually(t, func(ctx context.Context) error {
		var all []error
		for _, n := range nodes {
			a, err := query(ctx, n, archive)
			if strings.Contains(string(a.body), tokens.HintEndsEarly) {
				return nil
			}
			if err == nil {
				err = fmt.Errorf("%s answered %v", n.Name, a)
			}
			all = append(all, err)
		}
		return errors.Join(all...)
	})
	tr.stop()
	for _, n := range nodes {
		if said := strings.Count(n.Log(1<<20), "tokens are repeatedly refused before they expire"); said != 1 {
			t.Errorf("%s says it %d times in its log", n.Name, said)
		}
	}
	t.Logf("%d of %d requests failed, with %d token requests", len(tr.failed), tr.sends, w.requests())
}

// enough returns an error until each traffic has sent as much.
func enough(sends int, all ...*traffic) error {
	for _, tr := range all {
		if n := tr.count(); n < sends {
			return fmt.Errorf("%d of %d sends", n, sends)
		}
	}
	return nil
}
