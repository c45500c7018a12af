package node

import (
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/testkit/redistest"
)

func diagnoseStandalone(t *testing.T, section map[string]any) doctor.Report {
	t.Helper()
	report, err := Diagnose(t.Context(), parseSection(t, section), slog.New(slog.DiscardHandler), nil)
	if err != nil {
		t.Fatal(err)
	}
	return report
}

func TestStandalone_NeitherUsesNorDisturbsTheFleetsTokenInRedis(t *testing.T) {
	t.Parallel()
	env := newDoctorEnv(t, envFault{})
	server := redistest.Start(t)
	section := env.configSection(env.secret, redisSettings(server, nil))
	// The instance derives its keys in the real way, so that they equal those of a standalone node.
	instance, err := New(Config{Config: parseSection(t, section), Log: slog.New(slog.DiscardHandler), Authorize: func(*http.Request) error { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeNode(t, instance) })
	if err := instance.Start(); err != nil {
		t.Fatal(err)
	}
	mustQuery(t, instance)

	revealed, err := AcquireToken(t.Context(), parseSection(t, section), "pacs")
	if err != nil || revealed.ID() == instance.currentState().servers[0].source.Held().ID() {
		t.Errorf("AcquireToken did not return a separate token; error: %v", err)
	}

	env.sectionWithRefusal(http.StatusUnauthorized, "invalid_client", "the secret was deleted")
	report := diagnoseStandalone(t, section)
	if stateOf(report, "token") != doctor.StateFailed || stateOf(report, "redis") != doctor.StateOK {
		t.Errorf("want a failed token request and a working Redis in %+v", report)
	}
	if n := server.Do("EVAL", "return #redis.call('keys', '*:backoff')", "0"); n != "0" {
		t.Errorf("Redis has %s backoffs", n)
	}
}

func TestStandalone_DerivesTheKeysBeforeTheTimedChecks(t *testing.T) {
	t.Parallel()
	log := slog.New(slog.DiscardHandler)
	section := newTestEnv(t).configSection(secretFile(t, oldSecret), gossipSettings("alone"))
	n, err := newNode(t, parseSection(t, section), log)
	if err != nil {
		t.Fatal(err)
	}
	var isDerived, wasDerived atomic.Bool
	n.clients.deriveRoot = func(secret []byte, tokenEndpoint, clientID string) []byte {
		time.Sleep(100 * time.Millisecond) // a slow processor
		isDerived.Store(true)
		return deriveQuickly(secret, tokenEndpoint, clientID)
	}
	n.doctor = doctor.New(log, func() []doctor.Check {
		wasDerived.Store(isDerived.Load())
		return nil
	})
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := n.diagnoseWhenReady(t.Context()); err != nil || !wasDerived.Load() {
		t.Errorf("the keys were derived before the checks: %v; error: %v", wasDerived.Load(), err)
	}
}

func TestStandalone_ChecksRedis(t *testing.T) {
	t.Parallel()
	for _, denied := range []string{"-set", "-get", "-pttl"} {
		env := newDoctorEnv(t, envFault{})
		server := redistest.Start(t)
		server.Do("ACL", "SETUSER", "default", denied)
		f, err := findFailure(diagnoseStandalone(t, env.configSection(env.secret, redisSettings(server, nil))), "redis")
		if err != nil || !strings.Contains(f.Observed, "ACL") {
			t.Errorf("%s: got %+v, %v", denied, f, err)
		}
	}
}
