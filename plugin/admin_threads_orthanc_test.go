//go:build orthanc && cgo

package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
)

// A monitor that polls while the provider does not respond must not use up Orthanc's HTTP threads.
func TestLibraryRoutes_FewCallersWaitAtOnce(t *testing.T) {
	t.Parallel()
	library := libraryPath(t)
	for threads, waiting := range map[int]int{50: 8, 10: 1} {
		t.Run(fmt.Sprint(threads, " threads"), func(t *testing.T) {
			t.Parallel()
			testWaitingCallers(t, library, threads, waiting)
		})
	}
}

func testWaitingCallers(t *testing.T, library string, threads, waiting int) {
	ctx, cancel := context.WithCancel(t.Context())
	silent := &switchableArchive{Server: httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-ctx.Done() }))}
	defer silent.Close()
	settings := silent.settings(map[string]string{"pacs": "pacs"})
	settings["HttpThreadsCount"], settings["KeepAlive"] = threads, false
	var callers sync.WaitGroup
	defer callers.Wait()
	defer cancel()
	l := resendLab{startOrthanc(t, library, settings), t, silent}
	l.awaitRegistration(t, 0)

	const callersPerRoute = 10
	routes := []string{"GET doctor", "POST servers/pacs/test", "POST servers/pacs/token", "POST servers/pacs/invalidate"}
	answers := make(chan testResponse, callersPerRoute*len(routes))
	for i := range cap(answers) {
		method, route, _ := strings.Cut(routes[i%len(routes)], " ")
		callers.Go(func() {
			a, _ := l.request(ctx, method, adminRoot+route, "") // A failed request has status 0.
			answers <- a
		})
	}
	for range cap(answers) - waiting {
		if a := <-answers; a.status != http.StatusServiceUnavailable || a.header.Get("Retry-After") == "" || !strings.Contains(a.body, "already waiting") {
			t.Fatalf("a caller beyond the limit got %d %s", a.status, a.body)
		}
	}
	for _, route := range []string{"/system", adminRoot + "live", adminRoot + "status?quiet", adminRoot + "servers", adminRoot + "metrics"} {
		l.expectGet(route, http.StatusOK, "")
	}
	l.expect(http.MethodPost, adminRoot+"reload", http.StatusOK, `"reloaded"`)
}
