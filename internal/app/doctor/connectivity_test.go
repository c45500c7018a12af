package doctor

import (
	"net/http/httptrace"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/netx/netutil"
)

func TestConnectionTrace_ReportsALookupThatNeededASecondServer(t *testing.T) {
	for took, want := range map[time.Duration]string{100 * time.Millisecond: "", 5 * time.Second: netutil.SlowDNS} {
		synctest.Test(t, func(t *testing.T) {
			trace := &connectionTrace{}
			hooks := trace.hooks()
			hooks.DNSStart(httptrace.DNSStartInfo{Host: "pacs"})
			time.Sleep(took)
			hooks.DNSDone(httptrace.DNSDoneInfo{})
			if got, _ := netutil.DNSHint(trace.slowDNSError(), "Url"); got != want {
				t.Errorf("after %v: %q", took, got)
			}
		})
	}
}
