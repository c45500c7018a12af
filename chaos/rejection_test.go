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
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/util/hint"
)

// The tests in this file run real processes to check that a rejection harms no other archive
// (protocol.md, Guarantees). Two archives accept the tokens of one credential, and one of them starts
// to reject them.

// otherArchive is the name of the second archive.
const otherArchive = "other"

// addSecondArchive starts a second gate that accepts the provider's tokens. It returns the gate and
// a Servers setting with both archives.
func (w *testWorld) addSecondArchive(t *testing.T) (second *idptest.Gate, servers map[string]any) {
	t.Helper()
	second = idptest.NewGate(idptest.GateConfig{State: w.tokenState, Handler: idptest.NewTarget(idptest.TargetConfig{})})
	t.Cleanup(second.Close)
	front := startServer(t, second, idptest.ServerOptions{})
	also := maps.Clone(w.serverConfig())
	also["Url"] = front.URL + "/dicom-web/"
	return second, map[string]any{"Servers": map[string]any{archive: w.serverConfig(), otherArchive: also}}
}

// runForEachBackend runs f as a subtest for each backend, with a function that starts three sidecars on
// that backend.
func runForEachBackend(t *testing.T, f func(t *testing.T, start func(w *testWorld, section map[string]any) []*proctest.Sidecar)) {
	t.Run("gossip", func(t *testing.T) {
		t.Parallel()
		f(t, func(w *testWorld, section map[string]any) []*proctest.Sidecar {
			return w.startConfiguredFleet(t, 3, func(_ string, s map[string]any) { maps.Copy(s, section) })
		})
	})
	t.Run("redis", func(t *testing.T) {
		t.Parallel()
		tools := needRedis(t)
		f(t, func(w *testWorld, section map[string]any) []*proctest.Sidecar {
			port := w.freePort(t)
			w.startRedisAt(t, tools, "redis", port)
			return w.startThreeSidecars(t, w.redisSection(port), section)
		})
	})
	t.Run("memory", func(t *testing.T) {
		t.Parallel()
		f(t, func(w *testWorld, section map[string]any) []*proctest.Sidecar {
			return w.startThreeSidecars(t, w.oauthSection("memory"), section)
		})
	})
}

func (w *testWorld) startThreeSidecars(t *testing.T, section, changes map[string]any) (nodes []*proctest.Sidecar) {
	t.Helper()
	maps.Copy(section, changes)
	for _, name := range []string{"a", "b", "c"} {
		nodes = append(nodes, w.startSidecar(t, name, section))
	}
	return nodes
}

// manySends is how many requests go to each archive while the first rejects tokens. They take
// several seconds, which outlasts the first rejection reports and their one-second delays.
const manySends = 90

func TestRejection_ByOneArchiveHarmsNoOther(t *testing.T) {
	t.Parallel()
	for name, provider := range map[string]idptest.Response{
		"the provider is down":            {Kind: idptest.Raw, Status: http.StatusServiceUnavailable},
		"the provider repeats its token":  {Repeat: true},
		"the provider takes its time":     {Delay: 4 * time.Second},
		"the provider grants another one": {},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "the provider is down" {
				testenv.SkipIfShort(t)
			}
			t.Parallel()
			runForEachBackend(t, func(t *testing.T, start func(*testWorld, map[string]any) []*proctest.Sidecar) {
				w := newWorld(t, worldOptions{})
				_, servers := w.addSecondArchive(t)
				nodes := start(w, servers)
				for _, n := range nodes {
					must(t, checkQuery(t.Context(), n, archive))
					must(t, checkQuery(t.Context(), n, otherArchive))
				}
				w.idp.Always(provider)
				w.gate.Script(idptest.GateScript{RejectStatus: http.StatusUnauthorized})
				toAccepting, toRejecting := keepSendingTo(t, otherArchive, nodes...), keepSendingTo(t, archive, nodes...)
				eventually(t, func(context.Context) error { return checkSendCount(manySends, toAccepting, toRejecting) })
				toRejecting.stop()
				toAccepting.stopAndAssertSuccess(t)
				t.Logf("%d requests to the archive that accepts the token, %d failed; %d to the other, %d failed; %d token requests",
					toAccepting.sends, len(toAccepting.failed), toRejecting.sends, len(toRejecting.failed), w.tokenRequests())
				if toRejecting.sends == 0 || len(toRejecting.failed) == 0 {
					t.Error("no request was rejected, so the test proves nothing")
				}
			})
		})
	}
}

// The provider keeps one live token per client. Instances that share tokens must not revoke each
// other's token, and their status must not advise the operator to share tokens.
func TestRejection_OneLiveTokenPerClientIsHarmlessWithSharing(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t, worldOptions{})
	w.idp.SetSingleToken(true)
	w.idp.Always(idptest.Response{Lifetime: 20 * time.Second})
	nodes := w.startGossipFleet(t, 3, nil)
	tr := keepSending(t, nodes...)
	began := time.Now()
	eventually(t, func(context.Context) error {
		if n := w.tokenRequests(); n < 3 {
			return fmt.Errorf("%d token requests", n)
		}
		return nil
	})
	before := tr.finishedRequests()
	eventually(t, func(context.Context) error { return checkSendCount(before+manySends, tr) })
	tr.stopAndAssertSuccess(t)
	took := time.Since(began)
	t.Logf("%d of %d requests answered with %d token requests in %v", tr.sends-len(tr.failed), tr.sends, w.tokenRequests(), took)
	// A 20 s token is renewed after 12 s at the earliest.
	if limit := int(took/(12*time.Second)) + 1; w.tokenRequests() > limit {
		t.Errorf("%d token requests in %v, want at most %d", w.tokenRequests(), took, limit)
	}
	for _, n := range nodes {
		waitForStatus(t, n.Client, "healthy", "")
	}
}

// The provider keeps one live token per client, and the instances use the memory backend. Each
// token request therefore revokes the tokens of the other instances. Each instance must report the
// remedy in its status and to the callers of failed requests.
func TestRejection_OneLiveTokenPerClientIsDiagnosedWithoutSharing(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t, worldOptions{})
	w.idp.SetSingleToken(true)
	nodes := w.startThreeSidecars(t, w.oauthSection("memory"), nil)
	tr := keepSending(t, nodes...)
	// The timeout is long because a node has a 30 s cooldown if its new token is revoked before it
	// reaches the archive.
	must(t, proctest.Eventually(t.Context(), 2*waitTimeout, func(ctx context.Context) error {
		for _, n := range nodes {
			s, err := getStatus(ctx, n.Client)
			if err != nil || s.Status != "degraded" || !strings.Contains(strings.Join(s.Reasons, "\n"), hint.EndsEarly) {
				return fmt.Errorf("%s: %+v, %w", n.Name, s, err)
			}
		}
		return nil
	}))
	// The failing node varies, because the rate limits decide which node has the live token.
	eventually(t, func(ctx context.Context) error {
		var all []error
		for _, n := range nodes {
			a, err := queryStudies(ctx, n, archive)
			if strings.Contains(string(a.body), hint.EndsEarly) {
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
		if count := strings.Count(n.Log(1<<20), "archive repeatedly rejects tokens before they expire"); count != 1 {
			t.Errorf("%s logged the warning %d times, want 1", n.Name, count)
		}
	}
	t.Logf("%d of %d requests failed, with %d token requests", len(tr.failed), tr.sends, w.tokenRequests())
}

// checkSendCount returns an error unless every backgroundTraffic has finished at least the given
// number of requests.
func checkSendCount(sends int, all ...*backgroundTraffic) error {
	for _, tr := range all {
		if n := tr.finishedRequests(); n < sends {
			return fmt.Errorf("%d of %d sends", n, sends)
		}
	}
	return nil
}
