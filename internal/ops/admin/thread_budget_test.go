package admin

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
)

func TestWaitingCallers_AreBoundedAcrossRoutes(t *testing.T) {
	for maxWaiters, limit := range map[int]struct{ remote, all int64 }{
		0:   {4 * maxWaitersPerRoute, 7 * maxWaitersPerRoute}, // A sidecar has only the limit of each route.
		1:   {1, 2},
		10:  {8, 10},
		20:  {16, 20},
		200: {4 * maxWaitersPerRoute, 7 * maxWaitersPerRoute},
	} {
		synctest.Test(t, func(t *testing.T) {
			var waiting atomic.Int64
			var free chan struct{}
			wait := func() {
				waiting.Add(1)
				<-free
				waiting.Add(-1)
			}
			h := newTestHandler(t, func(c *Config) {
				c.MaxWaiters = maxWaiters
				c.Doctor = func(context.Context) (doctor.Report, error) { wait(); return doctor.Report{}, nil }
				c.Test = func(context.Context, string) (diagnosis.TestResult, error) {
					wait()
					return diagnosis.TestResult{}, nil
				}
				c.Invalidate = c.Test
				c.ClearCache = func(context.Context) error { wait(); return nil }
				c.Reload = func(context.Context) (ReloadResult, error) { wait(); return ReloadResult{}, nil }
				c.Backlog = &fakeBacklog{act: func(resend.Selection) (resend.Selected, error) { wait(); return resend.Selected{}, nil }}
			})
			flood := func(routes ...string) int64 {
				for _, route := range routes {
					method, path, _ := strings.Cut(route, " ")
					for range 2 * maxWaitersPerRoute {
						go serveRequest(t, h, method, routePrefix+path, "")
					}
					synctest.Wait()
				}
				return waiting.Load()
			}
			for range 2 { // The second round shows that every thread was given back.
				free = make(chan struct{})
				wantEqual(t, "callers waiting for remote systems", flood("GET doctor", "POST servers/a/test", "POST servers/a/token", "POST servers/a/invalidate"), limit.remote)
				wantEqual(t, "all waiting callers", flood("POST reload", "POST cache/clear", "POST resend"), limit.all)
				wantEqual(t, "live", serveRequest(t, h, http.MethodGet, routePrefix+"live", "").Code, http.StatusOK)
				wantEqual(t, "status", serveRequest(t, h, http.MethodGet, routePrefix+"status", "").Code, http.StatusOK)
				close(free)
				synctest.Wait()
			}
		})
	}
}

func TestWaitingCallers_AreBoundedPerRoute(t *testing.T) {
	hangs, free := make(chan struct{}), make(chan struct{})
	h := newTestHandler(t, func(c *Config) {
		c.Doctor = func(context.Context) (doctor.Report, error) {
			hangs <- struct{}{}
			<-free
			return doctor.Report{}, nil
		}
	})
	statuses := make(chan int)
	for range maxWaitersPerRoute {
		go func() { statuses <- serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/doctor", "").Code }()
		<-hangs
	}
	w := serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/doctor", "")
	wantEqual(t, "one too many", w.Code, 503)
	wantEqual(t, "Retry-After", w.Header().Get("Retry-After"), "5")
	wantEqual(t, "another route", serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/cache/clear", "").Code, 200)
	close(free)
	for range maxWaitersPerRoute {
		wantEqual(t, "a caller who waited", <-statuses, 200)
	}
	go func() { <-hangs }()
	wantEqual(t, "afterwards", serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/doctor", "").Code, 200)
}
