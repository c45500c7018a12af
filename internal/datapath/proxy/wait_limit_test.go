package proxy

import (
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

func withWaitLimits(limits WaitLimits) fixtureOption {
	return func(c *Config, _ *TransportConfig) { c.WaitLimits = limits }
}

func TestWaitLimit_CoversAllArchivesAndPrefersUploads(t *testing.T) {
	archive := new(switchableArchive)
	inVirtualTime(t, archive.ServeHTTP, 0, func(t *testing.T, r *proxyFixture) {
		r.addServer("other")
		for range 2 { // The second round shows that all slots were freed.
			archive.goDownFor(20 * time.Second)
			var all sync.WaitGroup
			start := func(f func()) {
				all.Go(f)
				time.Sleep(time.Second)
			}
			start(func() {
				r.query("/pacs/studies").expect(t, "oldest query", http.StatusServiceUnavailable, 4*time.Second)
			})
			start(func() {
				r.query("/other/studies").expect(t, "second query", http.StatusServiceUnavailable, 4*time.Second)
			})
			start(func() { r.query("/other/studies").expect(t, "third query", http.StatusServiceUnavailable, noWaitLimit) })
			start(func() { r.upload("/pacs/studies", 1000).expect(t, "first upload", http.StatusOK, 25*time.Second) })
			start(func() { r.upload("/other/studies", 1000).expect(t, "second upload", http.StatusOK, 25*time.Second) })
			r.upload("/other/studies", 1000).expect(t, "third upload", http.StatusServiceUnavailable, noWaitLimit)
			all.Wait()
			r.query("/pacs/studies")
			r.query("/other/studies")
		}
		wantEqual(t, "warnings", strings.Count(r.log.String(), "too many transfers are waiting"), 1)
	}, withWaitLimits(WaitLimits{MaxWaiters: 2}), asSidecar())
}

func TestWaitLimit_NeverTurnsAwayTheUploadOfAJob(t *testing.T) {
	archive := new(switchableArchive)
	inVirtualTime(t, archive.ServeHTTP, 0, func(t *testing.T, r *proxyFixture) {
		archive.goDownFor(20 * time.Second)
		var all sync.WaitGroup
		for range 5 {
			all.Go(func() { r.upload("/pacs/studies", 1000).expect(t, "upload", http.StatusOK, 26*time.Second) })
		}
		time.Sleep(time.Second)
		r.query("/pacs/studies").expect(t, "query", http.StatusServiceUnavailable, noWaitLimit)
		all.Wait()
	}, withWaitLimits(WaitLimits{MaxWaiters: 2}))
}
