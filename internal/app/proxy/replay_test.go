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

func TestReplay_RequestWithoutBodyOnceAndConfirmed(t *testing.T) {
	r := newRig(t, gate("token-2", 0, status(200)))
	resp, _ := r.get("/pacs/studies")
	want(t, "status", resp.StatusCode, 200)
	want(t, "granted", r.idp.granted(), 2)
	r.counts(1, "replays_total", "pacs", "accepted")
}

func TestReplay_LastRefusalIsFinalAndBecomes502(t *testing.T) {
	var asked int
	r := newRig(t, func(w http.ResponseWriter, _ *http.Request) {
		asked++
		w.Header().Set("WWW-Authenticate", "Bearer")
		w.WriteHeader(http.StatusUnauthorized)
	})
	resp, body := r.get("/pacs/studies")
	want(t, "status", resp.StatusCode, http.StatusBadGateway)
	want(t, "attempts", asked, 2) // the second token was acquired for this request
	r.counts(1, "replays_total", "pacs", "refused")
	want(t, "challenge", resp.Header.Get("WWW-Authenticate"), "")
	f := failureIn(t, body)
	want(t, "code", f.ErrorCode, "AUTH-001")
	want[any](t, "true status", f.Details["remote_status"], 401.0)
	r.counts(1, "remote_responses_total", "pacs", "401")
	r.counts(1, "transfers_total", "pacs", "refused")
	if !strings.Contains(r.log.String(), "remote_status=401") {
		t.Error("the true status is not in the log")
	}
}

func TestReplay_403OfANeverAcceptedTokenIsTriedOnce_OfAnAcceptedOneAtTheThird(t *testing.T) {
	var deny atomic.Bool
	r := newRig(t, func(w http.ResponseWriter, _ *http.Request) {
		if deny.Load() {
			w.WriteHeader(http.StatusForbidden)
		}
	})
	denied := func(granted int) {
		t.Helper()
		resp, body := r.get("/pacs/studies")
		want(t, "status", resp.StatusCode, http.StatusBadGateway)
		f := failureIn(t, body)
		want(t, "code", f.ErrorCode, "AUTH-002")
		if !strings.Contains(strings.Join(f.Troubleshooting, " "), "DICOM Data Owner") {
			t.Errorf("no word about Azure's role: %s", body)
		}
		want(t, "granted", r.idp.granted(), granted)
	}
	deny.Store(true)
	denied(2)
	denied(2) // paced
	deny.Store(false)
	resp, _ := r.get("/pacs/studies")
	want(t, "allowed", resp.StatusCode, 200)
	deny.Store(true)
	denied(2) // the server has just taken it
	denied(2)
	r.counts(3, "replays_total", "pacs", "kept")
}

func TestReplay_PacedTokenIsNotSentAgain(t *testing.T) {
	var asked atomic.Int32
	r := newRig(t, func(w http.ResponseWriter, _ *http.Request) { asked.Add(1); w.WriteHeader(401) })
	r.idp.same = true
	for range 2 {
		resp, _ := r.get("/pacs/studies")
		want(t, "status", resp.StatusCode, http.StatusBadGateway)
	}
	want(t, "attempts", asked.Load(), 2)
	r.counts(2, "replays_total", "pacs", "kept")
}

// A guard that shows people its login page instead of a 401.
func TestReplay_WayToALoginPageIsARefusal(t *testing.T) {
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
			r := newRig(t, func(w http.ResponseWriter, req *http.Request) {
				if req.Header.Get("Authorization") != taken.Load() {
					refuses(w, req)
				}
			})
			ask := func() *http.Response {
				req := r.request(http.MethodGet, "/pacs/studies", nil)
				req.Header.Set("Accept", "application/dicom+json")
				resp, _ := r.do(req)
				return resp
			}
			want(t, "status", ask().StatusCode, 200)
			taken.Store("Bearer token-2") // the guard has taken the first, and no longer does
			want(t, "status", ask().StatusCode, 200)
			want(t, "granted", r.idp.granted(), 2)
			r.source.Invalidate(t.Context()) // token-3, which the guard does not know
			want(t, "never called success", ask().StatusCode, http.StatusBadGateway)
		})
	}
}

func TestReplay_UploadRefusedEarlyArrivesWhole(t *testing.T) {
	r := newRig(t, gate("token-2", 0, size))
	const n = 24 << 20
	body := newPattern(n)
	resp, got := r.do(r.request(http.MethodPost, "/pacs/studies", io.NopCloser(body)))
	want(t, "status", resp.StatusCode, 200)
	want(t, "size and sum", got, fmt.Sprintf("%d %x", n, body.sum.Sum32()))
	r.counts(1, "replays_total", "pacs", "accepted")
}

func TestReplay_UploadSmallerThanTheTeeSurvivesARemoteThatDrains(t *testing.T) {
	for _, length := range []bool{true, false} {
		r := newRig(t, gate("token-2", 1<<40, size))
		const n = 3<<20 + 17
		body := newPattern(n)
		req := r.request(http.MethodPost, "/pacs/studies", io.NopCloser(body))
		if length {
			req.ContentLength = n
		}
		resp, got := r.do(req)
		want(t, "status", resp.StatusCode, 200)
		want(t, "size and sum", got, fmt.Sprintf("%d %x", n, body.sum.Sum32()))
	}
}

func TestReplay_ImpossibleUploadReplacesSoThatTheNextWorks(t *testing.T) {
	r := newRig(t, gate("token-2", 1<<40, size))
	const n = 12 << 20
	resp, body := r.do(r.request(http.MethodPost, "/pacs/studies", io.NopCloser(newPattern(n))))
	want(t, "status", resp.StatusCode, http.StatusBadGateway)
	if f := failureIn(t, body); !strings.Contains(f.Message, "next one") {
		t.Errorf("the message does not say that the next one works: %s", f.Message)
	}
	r.counts(1, "replays_total", "pacs", "impossible")
	resp, _ = r.do(r.request(http.MethodPost, "/pacs/studies", io.NopCloser(newPattern(n))))
	want(t, "the next one", resp.StatusCode, 200)

	off := newRig(t, gate("token-2", 1<<40, size), func(c *Config, _ *TransportConfig) { c.ReplayBytes = 0 })
	resp, _ = off.do(off.request(http.MethodPost, "/pacs/studies", io.NopCloser(newPattern(100))))
	want(t, "with ReplayBytes 0", resp.StatusCode, http.StatusBadGateway)
}

func TestReplay_BudgetUsedUpLeavesSmallerTeesAndIsGivenBack(t *testing.T) {
	r := newRig(t, gate("token-2", 1<<40, size), func(c *Config, _ *TransportConfig) { c.ReplayTotalBytes = 4 * bufferSize })
	resp, _ := r.do(r.request(http.MethodPost, "/pacs/studies", io.NopCloser(newPattern(8*bufferSize))))
	want(t, "above the budget", resp.StatusCode, http.StatusBadGateway)
	r = newRig(t, gate("token-2", 1<<40, size), func(c *Config, _ *TransportConfig) { c.ReplayTotalBytes = 4 * bufferSize })
	resp, _ = r.do(r.request(http.MethodPost, "/pacs/studies", io.NopCloser(newPattern(3*bufferSize))))
	want(t, "within the budget", resp.StatusCode, 200)
	eventually(t, func() error {
		if used := r.replayBytesInUse(); used != 0 {
			return fmt.Errorf("%d bytes of the budget are still taken", used)
		}
		return nil
	})
}

// The remote's 401 comes while the caller's next bytes are still to be waited
// for: they reach the first attempt, and must end up in the second.
func TestReplay_BytesUnderWayAtTheRefusalAreNotLost(t *testing.T) {
	refused := make(chan struct{})
	var once sync.Once
	accept := gate("token-2", 0, size)
	r := newRig(t, func(w http.ResponseWriter, req *http.Request) {
		if req.Header.Get("Authorization") == "Bearer token-1" {
			io.ReadFull(req.Body, make([]byte, 4)) // the checksum tells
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
	resp, got := r.do(r.request(http.MethodPost, "/pacs/studies", in))
	sum := newChecksum()
	io.WriteString(sum, "abcdefghijkl")
	want(t, "status", resp.StatusCode, 200)
	want(t, "body", got, fmt.Sprintf("12 %x", sum.Sum32()))
}

// The first earlyBytes of each body may use the whole budget. What lies beyond
// shares a sixth of it, so a longer body could be replayed only by luck: on a busy
// machine all of it is on its way before the 401 is seen.
func TestReplay_ManyUploadsAtOnce(t *testing.T) {
	r := newRig(t, gate("token-2", 100_000, size))
	var wg sync.WaitGroup
	for i := range 16 {
		wg.Go(func() {
			n := int64(i+1) * (earlyBytes / 16)
			body := newPattern(n)
			resp, got := r.do(r.request(http.MethodPost, "/pacs/studies", io.NopCloser(body)))
			want(t, "status", resp.StatusCode, 200)
			want(t, "size and sum", got, fmt.Sprintf("%d %x", n, body.sum.Sum32()))
		})
	}
	wg.Wait()
}
