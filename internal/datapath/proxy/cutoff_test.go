package proxy

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestFailures_ACutOffUploadSaysAfterHowLong(t *testing.T) {
	const reset, small, large = 0, 1000, 16 << 20
	for _, c := range []struct {
		status   int
		size     int64 // The archive reads only a small upload to its end. Size 0 is a query.
		after    time.Duration
		isCutOff bool
	}{
		{reset, large, time.Minute, true},
		{reset, small, time.Minute, true},
		{408, large, time.Minute, true},
		{499, large, time.Minute, true},
		{500, large, time.Minute, true},
		{502, large, time.Minute, true},
		{504, small, time.Minute, true},
		{524, small, time.Minute, true},
		{reset, small, time.Second, false},
		{502, small, time.Second, false},
		{500, small, time.Minute, false},
		{413, large, time.Minute, false},
		{507, large, time.Minute, false},
		{reset, 0, time.Minute, false},
		{504, 0, time.Minute, false},
	} {
		gateway := func(w http.ResponseWriter, req *http.Request) {
			io.CopyN(io.Discard, req.Body, 2*small)
			time.Sleep(c.after)
			if c.status == reset {
				panic(http.ErrAbortHandler)
			}
			w.WriteHeader(c.status)
		}
		t.Run(fmt.Sprint(c.status, c.size, c.after), func(t *testing.T) {
			inVirtualTime(t, gateway, time.Hour, func(t *testing.T, r *proxyFixture) {
				if c.size == 0 {
					r.query("/pacs/studies")
				} else {
					r.upload("/pacs/studies", c.size)
				}
				time.Sleep(2 * drainTimeout)
				synctest.Wait()
				record := r.proxy.Record("pacs")
				cause := record.LastFailure.Cause
				wantEqual(t, cause, strings.Contains(cause, "gateway's time limit"), c.isCutOff)
				wantEqual(t, cause, strings.Contains(cause, "after 60 s"), c.isCutOff)
				wantEqual(t, record.LastFailure.Advice, strings.Contains(record.LastFailure.Advice, "raise the time limit"), c.isCutOff)
				if c.isCutOff {
					wantEqual(t, "the cause in the status", record.Archive.Cause, cause)
				}
			})
		})
	}
}
