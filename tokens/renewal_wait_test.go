package tokens

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/provider"
)

// serverWithTokenLeft returns a server whose first token is due for renewal, and usable for left.
func serverWithTokenLeft(t *testing.T, idp *fakeProvider, left time.Duration) *fakeServer {
	s := newTestProcess(t, idp).addServer("archive")
	s.warmUp("tok-1")
	time.Sleep(time.Until(s.Held().Expiry()) - left)
	return s
}

// expectAfter fails the test unless a request succeeds with the token after exactly the given time.
func expectAfter(t *testing.T, send func() exchangeResult, wait time.Duration, token string) {
	t.Helper()
	began := time.Now()
	if r := send(); r.err != nil || r.Token.Reveal() != token || time.Since(began) != wait {
		t.Errorf("sent %s after %v, want %s after %v; error: %v", r.Token.Reveal(), time.Since(began), token, wait, r.err)
	}
}

func TestRenewalWait_EndsWithTheRenewalOrInTime(t *testing.T) {
	for name, c := range map[string]struct {
		latency, left, wantWait time.Duration
		wantToken               string
	}{
		"a working provider":   {500 * time.Millisecond, 5 * time.Second, 500 * time.Millisecond, "tok-2"},
		"a slow provider":      {4 * time.Second, 5 * time.Second, 2 * time.Second, "tok-1"},
		"the old token's end":  {4 * time.Second, time.Second, time.Second - renewalWaitMargin, "tok-1"},
		"no time left to wait": {4 * time.Second, renewalWaitMargin, 0, "tok-1"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				idp := newFakeProvider(time.Hour)
				s := serverWithTokenLeft(t, idp, c.left)
				idp.latency = c.latency
				expectAfter(t, s.upload, c.wantWait, c.wantToken)
			})
		})
	}
}

func TestRenewalWait_CountsFromTheStartOfTheRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		idp := newFakeProvider(time.Hour)
		s := serverWithTokenLeft(t, idp, 20*time.Second)
		idp.latency = 8 * time.Second
		expectAfter(t, s.get, 0, "tok-1")
		time.Sleep(1500 * time.Millisecond)
		expectAfter(t, s.upload, 500*time.Millisecond, "tok-1")
		expectAfter(t, s.upload, 0, "tok-1")
	})
}

func TestRenewalWait_NotDuringABackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		idp := newFakeProvider(time.Hour)
		s := serverWithTokenLeft(t, idp, 20*time.Second)
		idp.latency = 300 * time.Millisecond
		idp.respond = func(int) (provider.Response, error) {
			return refusalResponse(provider.Error{Code: provider.CodeUnavailable, Status: http.StatusTooManyRequests, RetryAfter: time.Minute})
		}
		expectAfter(t, s.upload, idp.latency, "tok-1")
		for range 3 {
			expectAfter(t, s.upload, 0, "tok-1")
			time.Sleep(3 * time.Second)
		}
	})
}

func TestRenewalWait_LeavesTheRequestMostOfItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		idp := newFakeProvider(time.Hour)
		s := serverWithTokenLeft(t, idp, 20*time.Second)
		idp.latency = 8 * time.Second
		ctx, cancel := contextWithin(t, time.Second)
		defer cancel()
		req := s.newRequest(ctx, http.MethodPost, &trackedBody{strings.NewReader("study"), func() {}})
		expectAfter(t, func() exchangeResult { return s.exchange(req) }, time.Second/renewalWaitShare, "tok-1")
	})
}

// The provider is silent, so neither the renewal nor the replacement ends.
func TestRenewalWait_CountsTowardsTheWaitForAReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		idp := newFakeProvider(time.Hour)
		s := serverWithTokenLeft(t, idp, time.Minute)
		idp.latency = 30 * time.Second
		expectAfter(t, s.get, 0, "tok-1")
		time.AfterFunc(time.Second, func() {
			held := s.cached.Load()
			report := backend.Want{Stale: held.stamp, Rejection: &backend.Rejection{Server: held.cred.serverID}}
			s.applyChange(held.cred, backend.Change{Replacing: report})
		})
		expectAfter(t, s.upload, replacementWaitTimeout, "tok-1")
	})
}
