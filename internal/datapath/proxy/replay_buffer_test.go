package proxy

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

func TestReplay_RequestWithoutBodyIsRetriedWithANewToken(t *testing.T) {
	r := newFixture(t, acceptOnlyToken("token-2", 0, respondWith(200)))
	resp, _ := r.get("/pacs/studies")
	wantEqual(t, "status", resp.StatusCode, 200)
	wantEqual(t, "granted", r.idp.grantCount(), 2)
	r.waitForMetric(1, "replays_total", "pacs", "accepted")
}

func TestReplay_FinalRejectionBecomes502(t *testing.T) {
	var attempts int
	r := newFixture(t, func(w http.ResponseWriter, _ *http.Request) {
		attempts++
		w.Header().Set("WWW-Authenticate", "Bearer")
		w.WriteHeader(http.StatusUnauthorized)
	})
	resp, body := r.get("/pacs/studies")
	wantEqual(t, "status", resp.StatusCode, http.StatusBadGateway)
	wantEqual(t, "attempts", attempts, 2) // The second token was acquired for this request.
	r.waitForMetric(1, "replays_total", "pacs", "refused")
	wantEqual(t, "challenge", resp.Header.Get("WWW-Authenticate"), "")
	f := parseErrorBody(t, body)
	wantEqual(t, "code", f.ErrorCode, "AUTH-001")
	wantEqual[any](t, "true status", f.Details["remote_status"], 401.0)
	r.waitForMetric(1, "remote_responses_total", "pacs", "401")
	r.waitForMetric(1, "transfers_total", "pacs", "refused")
	if !strings.Contains(r.log.String(), "remote_status=401") {
		t.Error("the true status is not in the log")
	}
}

func TestReplay_403ReplacesAnUnprovenTokenButNotAnAcceptedOne(t *testing.T) {
	var deny atomic.Bool
	r := newFixture(t, func(w http.ResponseWriter, _ *http.Request) {
		if deny.Load() {
			w.WriteHeader(http.StatusForbidden)
		}
	})
	denied := func(granted int) {
		t.Helper()
		resp, body := r.get("/pacs/studies")
		wantEqual(t, "status", resp.StatusCode, http.StatusBadGateway)
		f := parseErrorBody(t, body)
		wantEqual(t, "code", f.ErrorCode, "AUTH-002")
		if !strings.Contains(strings.Join(f.Troubleshooting, " "), "DICOM Data Owner") {
			t.Errorf("no word about Azure's role: %s", body)
		}
		wantEqual(t, "granted", r.idp.grantCount(), granted)
	}
	deny.Store(true)
	denied(2)
	denied(2) // The cooldown prevents another replacement.
	deny.Store(false)
	resp, _ := r.get("/pacs/studies")
	wantEqual(t, "allowed", resp.StatusCode, 200)
	deny.Store(true)
	denied(2) // The archive has just accepted this token.
	denied(2)
	r.waitForMetric(3, "replays_total", "pacs", "kept")
}

func TestReplay_NoRetryDuringTheCooldown(t *testing.T) {
	var attempts atomic.Int32
	r := newFixture(t, func(w http.ResponseWriter, _ *http.Request) { attempts.Add(1); w.WriteHeader(401) })
	r.idp.repeatsToken = true
	for range 2 {
		resp, _ := r.get("/pacs/studies")
		wantEqual(t, "status", resp.StatusCode, http.StatusBadGateway)
	}
	wantEqual(t, "attempts", attempts.Load(), 2)
	r.waitForMetric(2, "replays_total", "pacs", "kept")
}

// A login proxy shows its login page instead of sending a 401.
func TestReplay_LoginPageCountsAsRejection(t *testing.T) {
	for name, refuses := range map[string]http.HandlerFunc{
		"redirect": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "https://login.example/start")
			w.WriteHeader(http.StatusFound)
		},
		"redirect within the host": func(w http.ResponseWriter, req *http.Request) {
			http.Redirect(w, req, "/oauth2/sign_in?rd=http://"+req.Host+req.URL.Path, http.StatusFound)
		},
		"page": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/html; charset=utf-8")
			io.WriteString(w, "<title>Log in</title>")
		},
		"page with a 403": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/html; charset=utf-8")
			w.WriteHeader(http.StatusForbidden)
			io.WriteString(w, "<title>Log in</title>")
		},
	} {
		t.Run(name, func(t *testing.T) {
			var taken atomic.Value
			taken.Store("Bearer token-1")
			r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
				if req.Header.Get("Authorization") != taken.Load() {
					refuses(w, req)
				}
			})
			sendQuery := func() *http.Response {
				req := r.newRequest(http.MethodGet, "/pacs/studies", nil)
				req.Header.Set("Accept", "application/dicom+json")
				resp, _ := r.do(req)
				return resp
			}
			wantEqual(t, "status", sendQuery().StatusCode, 200)
			taken.Store("Bearer token-2") // The login proxy no longer accepts the first token.
			wantEqual(t, "status", sendQuery().StatusCode, 200)
			wantEqual(t, "granted", r.idp.grantCount(), 2)
			r.source.Invalidate(t.Context()) // This yields token-3, which the login proxy does not accept.
			wantEqual(t, "never called success", sendQuery().StatusCode, http.StatusBadGateway)
		})
	}
}

func TestReplay_UploadRejectedEarlyArrivesComplete(t *testing.T) {
	r := newFixture(t, acceptOnlyToken("token-2", 0, echoSizeAndChecksum))
	const n = 24 << 20
	body := newPatternReader(n)
	resp, got := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(body)))
	wantEqual(t, "status", resp.StatusCode, 200)
	wantEqual(t, "size and sum", got, fmt.Sprintf("%d %x", n, body.sum.Sum32()))
	r.waitForMetric(1, "replays_total", "pacs", "accepted")
}

func TestReplay_BufferedUploadSurvivesALateRejection(t *testing.T) {
	for _, length := range []bool{true, false} {
		r := newFixture(t, acceptOnlyToken("token-2", 1<<40, echoSizeAndChecksum))
		const n = 3<<20 + 17
		body := newPatternReader(n)
		req := r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(body))
		if length {
			req.ContentLength = n
		}
		resp, got := r.do(req)
		wantEqual(t, "status", resp.StatusCode, 200)
		wantEqual(t, "size and sum", got, fmt.Sprintf("%d %x", n, body.sum.Sum32()))
	}
}

func TestReplay_UnrepeatableUploadReplacesTheTokenForTheNextUpload(t *testing.T) {
	r := newFixture(t, acceptOnlyToken("token-2", 1<<40, echoSizeAndChecksum))
	const n = 12 << 20
	resp, body := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(n))))
	wantEqual(t, "status", resp.StatusCode, http.StatusBadGateway)
	if f := parseErrorBody(t, body); !strings.Contains(f.Message, "next upload") {
		t.Errorf("the message does not say that the next one works: %s", f.Message)
	}
	r.waitForMetric(1, "replays_total", "pacs", "impossible")
	resp, _ = r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(n))))
	wantEqual(t, "the next one", resp.StatusCode, 200)

	off := newFixture(t, acceptOnlyToken("token-2", 1<<40, echoSizeAndChecksum), func(c *Config, _ *TransportConfig) { c.ReplayBytes = 0 })
	resp, _ = off.do(off.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(100))))
	wantEqual(t, "with ReplayBytes 0", resp.StatusCode, http.StatusBadGateway)
}

func TestReplay_BudgetLimitsBuffersAndIsReleased(t *testing.T) {
	r := newFixture(t, acceptOnlyToken("token-2", 1<<40, echoSizeAndChecksum), func(c *Config, _ *TransportConfig) { c.ReplayTotalBytes = 4 * bufferSize })
	resp, _ := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(8*bufferSize))))
	wantEqual(t, "above the budget", resp.StatusCode, http.StatusBadGateway)
	r = newFixture(t, acceptOnlyToken("token-2", 1<<40, echoSizeAndChecksum), func(c *Config, _ *TransportConfig) { c.ReplayTotalBytes = 4 * bufferSize })
	resp, _ = r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(3*bufferSize))))
	wantEqual(t, "within the budget", resp.StatusCode, 200)
	eventually(t, func() error {
		if used := r.replayBytesInUse(); used != 0 {
			return fmt.Errorf("%d bytes of the budget are still taken", used)
		}
		return nil
	})
}

// The 401 arrives while the first attempt is blocked on the caller's next bytes. Those bytes reach
// the first attempt, and must end up in the second.
func TestReplay_BytesInFlightAtTheRejectionAreNotLost(t *testing.T) {
	refused := make(chan struct{})
	var once sync.Once
	accept := acceptOnlyToken("token-2", 0, echoSizeAndChecksum)
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		if req.Header.Get("Authorization") == "Bearer token-1" {
			io.ReadFull(req.Body, make([]byte, 4)) // The checksum reveals a failed read.
			once.Do(func() { close(refused) })
		}
		accept(w, req)
	})
	in, out := io.Pipe()
	go func() {
		io.WriteString(out, "abcd")
		<-refused
		io.WriteString(out, "efgh")
		io.WriteString(out, "ijkl")
		out.Close()
	}()
	resp, got := r.do(r.newRequest(http.MethodPost, "/pacs/studies", in))
	sum := newChecksum()
	io.WriteString(sum, "abcdefghijkl")
	wantEqual(t, "status", resp.StatusCode, 200)
	wantEqual(t, "body", got, fmt.Sprintf("12 %x", sum.Sum32()))
}

// The first earlyBytes of each body may use the whole budget. Later bytes share a sixth of it, so a
// longer body could be replayed only by luck: on a busy machine, the whole body is sent before the
// 401 is seen.
func TestReplay_ManyUploadsAtOnce(t *testing.T) {
	r := newFixture(t, acceptOnlyToken("token-2", 100_000, echoSizeAndChecksum))
	var wg sync.WaitGroup
	for i := range 16 {
		wg.Go(func() {
			n := int64(i+1) * (earlyBytes / 16)
			body := newPatternReader(n)
			resp, got := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(body)))
			wantEqual(t, "status", resp.StatusCode, 200)
			wantEqual(t, "size and sum", got, fmt.Sprintf("%d %x", n, body.sum.Sum32()))
		})
	}
	wg.Wait()
}
