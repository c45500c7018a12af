package proxy

import (
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/internal/datapath/problem"
)

func TestOverload_EndsTheWaitForABusyArchive(t *testing.T) {
	var overloaded atomic.Bool
	archive := new(switchableArchive)
	inVirtualTime(t, archive.ServeHTTP, 0, func(t *testing.T, r *proxyFixture) {
		archive.goDownFor(20 * time.Second)
		time.AfterFunc(5*time.Second, func() { overloaded.Store(true) })
		r.upload("/pacs/studies", 1000).expect(t, "upload that was waiting", http.StatusServiceUnavailable, 5*time.Second+noWaitLimit)
		r.upload("/pacs/studies", 1000).expect(t, "upload during the overload", http.StatusServiceUnavailable, noWaitLimit)
		overloaded.Store(false)
		r.upload("/pacs/studies", 1000).expect(t, "upload while the backlog drains", http.StatusServiceUnavailable, noWaitLimit)
		time.Sleep(20 * time.Second)
		r.upload("/pacs/studies", 1000).expect(t, "upload after the recovery", http.StatusOK, noWaitLimit)
		archive.goDownFor(20 * time.Second)
		r.upload("/pacs/studies", 1000).expect(t, "upload during the next refusals", http.StatusOK, 26*time.Second)
	}, withWaitLimits(WaitLimits{Overloaded: overloaded.Load}))
}

// The archive rejects the first token, so that requests wait for the provider.
func TestOverload_EndsTheWaitForASlowProvider(t *testing.T) {
	for name, c := range map[string]struct {
		overloaded bool
		provider   time.Duration
		status     int
	}{
		"slow provider, enough threads":  {false, 8 * time.Second, http.StatusOK},
		"quick provider, overloaded":     {true, time.Second, http.StatusOK},
		"slow provider, overloaded host": {true, 8 * time.Second, http.StatusServiceUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, acceptOnlyToken("token-2", 1<<40, echoSizeAndChecksum), 0, func(t *testing.T, r *proxyFixture) {
				r.idp.setDelay(c.provider)
				if c.status == http.StatusOK {
					r.upload("/pacs/studies", 1000).expect(t, "upload", c.status, c.provider+noWaitLimit)
					return
				}
				r.upload("/pacs/studies", 1000).expect(t, "first upload", c.status, tokenGrace+noWaitLimit)
				r.query("/pacs/studies").expect(t, "next request", c.status, noWaitLimit)
				failure := r.proxy.Record("pacs").LastFailure
				wantEqual(t, "side that failed", failure.Side, problem.SideToken)
				wantEqual(t, "the cause names the threads", strings.Contains(failure.Cause, "HTTP threads"), true)
				time.Sleep(c.provider)
				r.query("/pacs/studies").expect(t, "request after the token has arrived", http.StatusOK, noWaitLimit)
				wantEqual(t, "tokens", r.idp.grantCount(), 2)
			}, withWaitLimits(WaitLimits{Overloaded: func() bool { return c.overloaded }}))
		})
	}
}

func TestOverload_EndsOnlyQueriesToASlowArchive(t *testing.T) {
	var overloaded atomic.Bool
	inVirtualTime(t, func(_ http.ResponseWriter, req *http.Request) {
		io.Copy(io.Discard, req.Body)
		select {
		case <-time.After(3 * time.Minute):
		case <-req.Context().Done():
		}
	}, 0, func(t *testing.T, r *proxyFixture) {
		wantEqual(t, "query with enough threads", r.query("/pacs/studies").status, http.StatusOK)
		overloaded.Store(true)
		query := r.query("/pacs/studies")
		query.expect(t, "query on an overloaded host", http.StatusGatewayTimeout, time.Minute+noWaitLimit)
		wantEqual(t, "it had a full minute", query.took >= time.Minute, true)
		wantEqual(t, "upload on an overloaded host", r.upload("/pacs/studies", 1000).status, http.StatusOK)
	}, withWaitLimits(WaitLimits{Overloaded: overloaded.Load}))
}

func TestOverload_UploadSurvivesItsWaitForARenewal(t *testing.T) {
	inVirtualTime(t, echoSizeAndChecksum, 0, func(t *testing.T, r *proxyFixture) {
		r.query("/pacs/studies").expect(t, "query", http.StatusOK, noWaitLimit)
		up := (*r.proxy.upstreams.Load())["pacs"]
		time.Sleep(time.Until(up.Source.Held().Expiry()) - 10*time.Second)
		up.slowTokenUntil.Store(time.Now().Add(slowTokenMemory).UnixNano())
		r.idp.setDelay(8 * time.Second)
		r.upload("/pacs/studies", 1000).expect(t, "upload", http.StatusOK, 2*time.Second+noWaitLimit)
	}, withWaitLimits(WaitLimits{Overloaded: func() bool { return true }}))
}
