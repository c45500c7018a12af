package proxy

import (
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"
)

func TestIdle_ArchiveThatStopsReadingIsNET001(t *testing.T) {
	neverReads := func(http.ResponseWriter, *http.Request) { time.Sleep(5 * time.Minute) } // virtual time
	inVirtualTime(t, neverReads, time.Minute, func(t *testing.T, r *proxyFixture) {
		resp, body := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(64<<20))))
		wantEqual(t, "status", resp.StatusCode, http.StatusGatewayTimeout)
		wantEqual(t, "code", parseErrorBody(t, body).ErrorCode, "NET-001")
		r.waitForMetric(1, "transfers_total", "pacs", "timeout")
		r.wantLastFailure("archive", "the archive stopped in the middle of the transfer")
	})
}

func TestIdle_CallerThatStopsSendingIsNotTheArchivesFault(t *testing.T) {
	inVirtualTime(t, echoSizeAndChecksum, time.Minute, func(t *testing.T, r *proxyFixture) {
		body, caller := io.Pipe()
		defer caller.Close()
		go caller.Write([]byte("begin"))
		resp, _ := r.do(r.newRequest(http.MethodPost, "/pacs/studies", body))
		wantEqual(t, "status", resp.StatusCode, http.StatusGatewayTimeout)
		r.waitForMetric(1, "transfers_total", "pacs", "timeout")
		r.wantLastFailure("", "the transfer stalled")
	})
}

func TestIdle_StalledResponseIsCutOff(t *testing.T) {
	begins := func(w http.ResponseWriter, req *http.Request) {
		w.Write([]byte("begin"))
		http.NewResponseController(w).Flush()
		<-req.Context().Done()
	}
	inVirtualTime(t, begins, time.Minute, func(t *testing.T, r *proxyFixture) {
		resp, err := r.front.Client().Do(r.newRequest(http.MethodGet, "/pacs/studies/1", nil))
		must(t, err)
		defer resp.Body.Close()
		if _, err := io.ReadAll(resp.Body); err == nil {
			t.Error("the answer arrived as if it were whole")
		}
	})
}

// An archive may index an upload, or wait for a tape robot, for as long as the configured Timeout
// allows.
func TestIdle_TheOperatorsTimeoutIsTheOnlyLimit(t *testing.T) {
	slowArchive := func(w http.ResponseWriter, req *http.Request) {
		n, _ := io.Copy(io.Discard, req.Body)
		time.Sleep(30 * time.Minute)
		fmt.Fprint(w, n)
	}
	inVirtualTime(t, slowArchive, time.Minute, func(t *testing.T, r *proxyFixture) {
		patient := (*r.proxy.upstreams.Load())["pacs"].Upstream
		patient.IdleTimeout = time.Hour
		must(t, r.proxy.SetUpstreams([]Upstream{patient}))
		resp, body := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(1<<20))))
		wantEqual(t, "status", resp.StatusCode, 200)
		wantEqual(t, "body", body, fmt.Sprint(1<<20))
	})
}
