package proxy

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestQueryLog_CountsFailedQueriesAndLogsEveryFailedUpload(t *testing.T) {
	inVirtualTime(t, respondWith(http.StatusInternalServerError), time.Minute, func(t *testing.T, r *proxyFixture) {
		count := func(text string) int {
			synctest.Wait()
			return strings.Count(r.log.String(), text)
		}
		for range 600 {
			r.get("/pacs/studies")
			time.Sleep(90 * time.Millisecond)
		}
		wantEqual(t, "lines for the queries", count("request failed"), queryLogBurst)
		for range 30 {
			r.upload("/pacs/studies", 10)
		}
		wantEqual(t, "lines for the uploads", count("STOW returned"), 30)
		time.Sleep(queryLogInterval / 2)
		wantEqual(t, "counts", count("server=pacs count=597 result=remote_error status=500"), 1)

		time.Sleep(queryLogInterval)
		for range queryLogBurst + 2 {
			r.get("/pacs/studies/1.2.3")
		}
		wantEqual(t, "lines after a quiet minute", count("WADO returned"), queryLogBurst)
		must(t, r.proxy.Close(t.Context()))
		wantEqual(t, "counts at shutdown", count("count=2 "), 1)
	})
}
