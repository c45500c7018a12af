package tokens

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/tokens/provider"
)

func startSharingFleet(t *testing.T, idp provider.Fetcher) (managers []*Manager, server Server) {
	t.Helper()
	join, server := newGossipFleet(t), serverWithSecret(1, idp)
	for range 3 {
		m := mustOpen(t, Config{Backend: join()}, server)
		provenToken(t, m, server.Name)
		managers = append(managers, m)
	}
	return managers, server
}

func TestReturningServer_LearnsOfADeleteThatItHasMissed(t *testing.T) {
	for _, absence := range []time.Duration{0, 2 * time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			managers, server := startSharingFleet(t, newFakeProvider(time.Hour))
			if err := errors.Join(managers[0].RemoveServer(server.Name), managers[1].Clear(t.Context())); err != nil {
				t.Fatal(err)
			}
			time.Sleep(absence)
			source, err := managers[0].SetServer(server)
			if err != nil {
				t.Fatal(err)
			}
			if token, err := source.Token(t.Context()); token.Reveal() != "tok-2" {
				t.Errorf("after %v, got %s, %v", absence, token.Reveal(), err)
			}
		})
	}
}

func TestReturningServer_IsSharedAtOnce(t *testing.T) {
	for _, absence := range []time.Duration{0, 300 * time.Millisecond, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			idp := newFakeProvider(time.Hour)
			managers, server := startSharingFleet(t, idp)
			for _, m := range managers {
				if err := errors.Join(m.RemoveServer(server.Name), m.Clear(t.Context())); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(absence)
			setServerOnAll(t, managers, server)
			var calls sync.WaitGroup
			for _, m := range managers {
				calls.Go(func() {
					if _, err := m.Sources()[0].Token(t.Context()); err != nil {
						t.Error(err)
					}
				})
			}
			calls.Wait()
			if idp.requestCount() != 2 {
				t.Errorf("after %v, there were %d token requests, want 2", absence, idp.requestCount())
			}
		})
	}
}

func TestReturningSource_GivesNoTokenBeforeItsKeyIsServedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		managers, server := startSharingFleet(t, newFakeProvider(time.Hour))
		sources := managers[0].Sources()
		if err := errors.Join(managers[0].RemoveServer(server.Name), managers[1].Clear(t.Context())); err != nil {
			t.Fatal(err)
		}
		managers[0].swapSources(sources) // This is the first half of Replace, and a caller can arrive before the second.
		if token, err := sources[0].Token(t.Context()); token.Reveal() != "tok-2" {
			t.Errorf("got %s, %v", token.Reveal(), err)
		}
	})
}
