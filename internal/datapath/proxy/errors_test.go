package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/netx/tcpwatch"
	idp "orthanc-oauth/tokens/provider"
)

func TestTokenErrors_MapToTheirStatus(t *testing.T) {
	for code, status := range map[idp.Code]int{
		"NET-001": 504, "NET-002": 502, "NET-003": 502, "AUTH-001": 502, "AUTH-002": 502, "AUTH-003": 503,
		"TOK-001": 502, "TOK-005": 502, "XYZ-999": 500,
	} {
		r := newFixture(t, func(http.ResponseWriter, *http.Request) { t.Error("the remote was asked") })
		r.idp.failWith(&idp.Error{Code: code, RetryAfter: 90 * time.Second, Err: errors.New("cause")})
		_, _, err := r.source.Invalidate(t.Context())
		resp, body := r.get("/pacs/studies")
		wantEqual(t, string(code), resp.StatusCode, status)
		wantEqual(t, "Retry-After", resp.Header.Get("Retry-After"), "90")
		r.waitForMetric(1, "transfers_total", "pacs", "no_token")
		if f := parseErrorBody(t, body); code != "XYZ-999" && f.ErrorCode != string(code) || !strings.Contains(fmt.Sprint(f.Details["cause"]), "cause") {
			t.Errorf("%s: %s (%v)", code, body, err)
		}
	}
}

func TestTokenErrors_AreReportedIfTheReplacementFails(t *testing.T) {
	r := newFixture(t, respondWith(401))
	r.idp.failWith(&idp.Error{Code: "AUTH-003", RetryAfter: time.Minute, Err: errors.New("maintenance")})
	resp, body := r.get("/pacs/studies")
	wantEqual(t, "status", resp.StatusCode, 503)
	wantEqual(t, "Retry-After", resp.Header.Get("Retry-After"), "60")
	wantEqual(t, "code", parseErrorBody(t, body).ErrorCode, "AUTH-003")
	r.waitForMetric(1, "remote_responses_total", "pacs", "401")
}

func TestArchive_407Becomes502(t *testing.T) {
	r := newFixture(t, respondWith(http.StatusProxyAuthRequired))
	resp, body := r.get("/pacs/studies")
	wantEqual(t, "status", resp.StatusCode, http.StatusBadGateway)
	wantEqual[any](t, "true status", parseErrorBody(t, body).Details["remote_status"], 407.0)
}

func TestArchive_OtherErrorsAreForwardedUnchanged(t *testing.T) {
	for _, code := range []int{400, 404, 409, 429, 500, 503} {
		r := newFixture(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "3600") // too long to wait for
			http.Error(w, "the remote's own words", code)
		})
		resp, body := r.get("/pacs/studies")
		wantEqual(t, "status", resp.StatusCode, code)
		wantEqual(t, "body", body, "the remote's own words\n")
		wantEqual(t, "Retry-After", resp.Header.Get("Retry-After"), "3600")
		r.waitForMetric(1, "transfers_total", "pacs", "remote_error")
	}
}

func TestArchive_UnreachableIsNET002(t *testing.T) {
	r := newFixture(t, respondWith(200))
	r.archive.Close()
	resp, body := r.get("/pacs/studies")
	wantEqual(t, "status", resp.StatusCode, http.StatusBadGateway)
	wantEqual(t, "code", parseErrorBody(t, body).ErrorCode, "NET-002")
	r.waitForMetric(1, "transfers_total", "pacs", "unreachable")
}

func TestArchive_NoResponseIsNET001(t *testing.T) {
	neverResponds := func(_ http.ResponseWriter, req *http.Request) {
		io.Copy(io.Discard, req.Body)
		<-req.Context().Done()
	}
	inVirtualTime(t, neverResponds, time.Minute, func(t *testing.T, r *proxyFixture) {
		for _, method := range []string{http.MethodGet, http.MethodPost} {
			resp, body := r.do(r.newRequest(method, "/pacs/studies", strings.NewReader("x")))
			wantEqual(t, method, resp.StatusCode, http.StatusGatewayTimeout)
			wantEqual(t, "code", parseErrorBody(t, body).ErrorCode, "NET-001")
		}
	})
}

// Orthanc itself reports only "Timeout was reached", and during a stalled upload the proxy cannot
// notice that Orthanc has disconnected.
func TestTimeout_IsReportedBeforeTheCallerGivesUp(t *testing.T) {
	neverReads := func(http.ResponseWriter, *http.Request) { time.Sleep(time.Minute) }
	for _, size := range []int64{10, 64 << 20} {
		inVirtualTime(t, neverReads, time.Hour, func(t *testing.T, r *proxyFixture) {
			(*r.proxy.upstreams.Load())["pacs"].Timeout = 8 * time.Second
			begin := time.Now()
			resp, body := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(size))))
			if took := time.Since(begin); took >= 8*time.Second || took < 7*time.Second {
				t.Errorf("answered after %v", took)
			}
			wantEqual(t, "status", resp.StatusCode, http.StatusGatewayTimeout)
			wantEqual(t, "code", parseErrorBody(t, body).ErrorCode, "NET-001")
			r.waitForMetric(1, "transfers_total", "pacs", "timeout")
			r.wantLastFailure("archive", "the archive had not finished its response when the server's Timeout expired")
		})
	}
}

func TestUpload_ThatBreaksOffIsTheCallersFault(t *testing.T) {
	r := newFixture(t, echoSizeAndChecksum)
	conn, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", strings.TrimPrefix(r.front.URL, "http://"))
	must(t, err)
	defer conn.Close()
	req := r.newRequest(http.MethodPost, "/pacs/studies", nil)
	fmt.Fprintf(conn, "POST /pacs/studies HTTP/1.1\r\nHost: x\r\nAuthorization: %s\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\nnonsense\r\n", req.Header.Get("Authorization"))
	answer := make([]byte, 32)
	_, err = io.ReadFull(conn, answer)
	must(t, err)
	if !strings.HasPrefix(string(answer), "HTTP/1.1 400") {
		t.Errorf("got %q, want 400", answer)
	}
	wantEqual(t, "granted", r.idp.grantCount(), 1) // No replacement was requested.
}

// By default, net/http would not write a response while it waits for the caller's next bytes.
func TestUpload_StalledCallerGetsAnEarlyResponseAndDoesNotBlockClose(t *testing.T) {
	r := newFixture(t, respondWith(http.StatusNotFound))
	in, out := io.Pipe()
	defer out.Close()
	go io.Copy(out, newPatternReader(1<<20)) // The body never ends.
	resp, _ := r.do(r.newRequest(http.MethodPost, "/pacs/studies", in))
	wantEqual(t, "status", resp.StatusCode, http.StatusNotFound)
	must(t, r.proxy.Close(t.Context()))
}

func TestLogsAndResponses_ContainNoSecret(t *testing.T) {
	r := newFixture(t, respondWith(401))
	_, a := r.get("/pacs/studies?PatientName=canary-patient")
	r.archive.Close()
	_, b := r.get("/pacs/studies/canary-patient")
	req := r.newRequest(http.MethodGet, "/pacs/studies", nil)
	req.Header.Set("Authorization", "Bearer canary-caller")
	_, c := r.do(req)
	all := a + b + c + r.log.String()
	for _, secret := range []string{"token-1", "token-2", testPassword, "canary"} {
		if strings.Contains(all, secret) {
			t.Errorf("%q leaked: %s", secret, all)
		}
	}
}

func TestCancellationProblem_MapsTheCauseToAStatus(t *testing.T) {
	if f := problemForCancelCause(context.Cause(t.Context())); f != nil {
		t.Errorf("a live context: %v", f)
	}
	for cause, status := range map[error]int{errClosing: 503, errCallerStalled: 504, context.Canceled: 499} {
		wantEqual(t, cause.Error(), problemForCancelCause(cause).StatusCode(), status)
	}
}

func TestResponse_TruncationIsLogged(t *testing.T) {
	r := newFixture(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "1000000")
		io.CopyN(w, newPatternReader(1<<20), 500_000)
		http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	})
	resp, err := r.front.Client().Do(r.newRequest(http.MethodGet, "/pacs/studies/1.2.3?PatientID=canary", nil))
	must(t, err)
	defer resp.Body.Close()
	if _, err := io.ReadAll(resp.Body); err == nil {
		t.Error("the answer arrived as if it were whole")
	}
	eventually(t, func() error {
		log := r.log.String()
		if !strings.Contains(log, "result=aborted") || strings.Contains(log, "canary") || strings.Contains(log, "1.2.3") {
			return fmt.Errorf("log: %s", log)
		}
		return nil
	})
	if log := r.log.String(); strings.Contains(log, hintSchemeAndPort) || !strings.Contains(log, "check the logs of the archive") {
		t.Errorf("the archive has responded, so the hint should point to its logs and not to its address: %s", log)
	}
}

func TestResponse_MissingContentTypeIsNotGuessed(t *testing.T) {
	r := newFixture(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header()["Content-Type"] = nil
		io.WriteString(w, "<html>that is what a sniffer would think</html>")
	})
	resp, _ := r.get("/pacs/studies/1")
	if got, ok := resp.Header["Content-Type"]; ok {
		t.Errorf("Content-Type %q was added", got)
	}
}

func TestNetworkProblem_DoesNotBlameTheArchiveForALocalFault(t *testing.T) {
	for err, cause := range map[error]string{
		tcpwatch.ErrLocalAddrLost: "this machine's IP address changed",
		errBodyPanicked:           "an internal error",
	} {
		p := networkProblem(fmt.Errorf("write: %w", err))
		if !strings.Contains(p.Cause, cause) || strings.Contains(p.Remedy().Advice, "Url") {
			t.Errorf("%v: got the cause %q and the advice %q", err, p.Cause, p.Remedy().Advice)
		}
	}
}
