package tokens

import (
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/tokens/provider"
)

// The archive checks tokens at the provider, so it rejects them while the provider is down.
func TestStatus_ForgetsAFailedReplacementIfTheTokenIsAcceptedAgain(t *testing.T) {
	for name, c := range map[string]struct {
		tokenAge, latency time.Duration
		keepsRejecting    bool
		failure, want     provider.Code
	}{
		"an outage":                     {failure: provider.CodeUnavailable},
		"the failure comes afterwards":  {latency: 8 * time.Second, failure: provider.CodeUnavailable},
		"the archive still rejects it":  {keepsRejecting: true, failure: provider.CodeUnavailable, want: provider.CodeUnavailable},
		"the client is refused":         {failure: provider.CodeCredentials, want: provider.CodeCredentials},
		"the scope is refused":          {failure: provider.CodeScope, want: provider.CodeScope},
		"the renewal is due, and fails": {tokenAge: 56 * time.Minute, failure: provider.CodeUnavailable, want: provider.CodeUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				idp := newFakeProvider(time.Hour)
				process := newTestProcess(t, idp)
				archive := process.addServer("archive")
				archive.warmUp("tok-1")
				time.Sleep(c.tokenAge)
				idp.latency = c.latency
				idp.respond = func(int) (provider.Response, error) {
					return refusalResponse(provider.Error{Code: c.failure, RetryAfter: time.Minute})
				}
				archive.rejectWith(http.StatusUnauthorized)
				var rejected sync.WaitGroup
				rejected.Go(func() { archive.get() })
				time.Sleep(5 * time.Second)
				waitUntilIdle()
				if got := archive.Status().LastError; c.latency == 0 && got != c.failure {
					t.Errorf("during the outage, the status reports %q", got)
				}
				if !c.keepsRejecting {
					archive.acceptOnly("tok-1")
					archive.expectSuccess("tok-1")
				}
				rejected.Wait()
				if got := archive.Status().LastError; got != c.want {
					t.Errorf("the status reports %q, want %q", got, c.want)
				}
				if log := process.log.String(); c.latency > 0 && strings.Contains(log, "transfers to this server fail") {
					t.Errorf("the log reports a failure although transfers work:\n%s", log)
				}
			})
		})
	}
}
