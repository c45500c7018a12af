package proxy

import (
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"
)

// largeUploadSize exceeds the replay buffer.
const largeUploadSize = 39 << 20

// uploadLarge sends a large upload, and returns the status and the duration. Unless known is set,
// the upload has no Content-Length, like Orthanc's.
func (p *proxyFixture) uploadLarge(known bool) (status int, took time.Duration) {
	p.t.Helper()
	body := newPatternReader(largeUploadSize)
	req := p.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(body))
	if known {
		req.ContentLength = largeUploadSize
	}
	start := time.Now()
	resp, got := p.do(req)
	took = time.Since(start)
	if resp.StatusCode == http.StatusOK {
		wantEqual(p.t, "size and sum", got, fmt.Sprintf("%d %x", largeUploadSize, body.sum.Sum32()))
	}
	return resp.StatusCode, took
}

// startApacheGateway starts an Apache that forwards only requests with this token to the archive.
func startApacheGateway(r *proxyFixture, token string) (url string) {
	r.t.Helper()
	return "http://" + startApache(r.t, `
SetEnvIf Authorization "^Bearer `+token+`$" taken
<Location />
	AuthType Basic
	AuthName archive
	AuthBasicProvider file
	AuthUserFile none
	<RequireAny>
		Require env taken
		Require valid-user
	</RequireAny>
	ProxyPass `+r.archive.URL+`/
</Location>`, "setenvif", "authn_core", "authn_file", "auth_basic", "authz_user", "proxy", "proxy_http")
}

// Apache reads the whole body before it responds with 401, unless the request has an Expect header.
func TestExpect_ApacheRejectsBeforeTheFirstByte(t *testing.T) {
	for _, known := range []bool{true, false} {
		r := newFixture(t, echoSizeAndChecksum)
		r.setUpstream(startApacheGateway(r, "token-2"), TransportConfig{})
		r.quirks().needsExpect.Store(!known) // The next test shows how the proxy learns this.
		status, _ := r.uploadLarge(known)
		wantEqual(t, "status", status, http.StatusOK)
		r.waitForMetric(1, "replays_total", "pacs", "accepted")
	}
}

func TestExpect_IsEnabledAfterAnUnrepeatableUploadWasRejected(t *testing.T) {
	r := newFixture(t, echoSizeAndChecksum)
	r.setUpstream(startApacheGateway(r, "token-2"), TransportConfig{})
	for _, wanted := range []int{http.StatusBadGateway, http.StatusOK} {
		status, _ := r.uploadLarge(false)
		wantEqual(t, "status", status, wanted)
		wantEqual(t, "known", r.quirks().needsExpect.Load(), true)
	}
}

func (p *proxyFixture) quirks() *upstreamQuirks { return (*p.proxy.upstreams.Load())["pacs"].quirks }

// ignoreExpect stores uploads without sending "100 Continue". It counts the requests with Expect in
// asked.
func ignoreExpect(t *testing.T, withExpect *int) http.HandlerFunc {
	return func(w http.ResponseWriter, req *http.Request) {
		if req.Header.Get("Expect") != "" {
			*withExpect++
		}
		conn, buf, err := http.NewResponseController(w).Hijack() // Otherwise net/http would send the 100.
		must(t, err)
		defer conn.Close()
		sum := newChecksum()
		_, err = io.CopyN(sum, buf, req.ContentLength)
		must(t, err)
		answer := fmt.Sprintf("%d %x", req.ContentLength, sum.Sum32())
		fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s", len(answer), answer)
	}
}

func TestExpect_IsSuspendedForTenMinutesIfIgnored(t *testing.T) {
	withExpect := 0
	inVirtualTime(t, ignoreExpect(t, &withExpect), 0, func(t *testing.T, r *proxyFixture) {
		for range 2 {
			_, first := r.uploadLarge(true)
			_, second := r.uploadLarge(true)
			wantEqual(t, "the first waits no longer for it", first-second, expectContinueTimeout)
			time.Sleep(skipExpectPeriod + time.Second)
		}
		wantEqual(t, "asked", withExpect, 2)
	})
}

func TestExpect_417IsRetriedWithoutTheHeader(t *testing.T) {
	withExpect := 0
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		if req.Header.Get("Expect") != "" {
			withExpect++
			w.WriteHeader(http.StatusExpectationFailed)
			return
		}
		echoSizeAndChecksum(w, req)
	})
	for range 2 {
		status, _ := r.uploadLarge(true)
		wantEqual(t, "status", status, http.StatusOK)
	}
	wantEqual(t, "asked", withExpect, 1)
}
