package proxy

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/internal/app/problem"
)

func TestFailures_OldestAreDroppedButStillCounted(t *testing.T) {
	r := newFixture(t, respondWith(http.StatusInternalServerError))
	for range MaxFailures + 3 {
		r.get("/pacs/studies")
	}
	r.waitForMetric(MaxFailures+3, "transfers_total", "pacs", "remote_error")
	r.get("/pacs/studies/1.2.3")
	eventually(t, func() error { // A response arrives before it is recorded.
		last, total, ok := r.proxy.Failures("pacs")
		if !ok || total["pacs"] != MaxFailures+4 {
			return fmt.Errorf("%v counted", total)
		}
		wantEqual(t, "remembered", len(last), MaxFailures)
		wantEqual(t, "newest", last[0].Operation, "WADO")
		for i := 1; i < len(last); i++ {
			if last[i].Time.After(last[i-1].Time) {
				t.Errorf("%d is newer than the one before", i)
			}
		}
		return nil
	})
	if _, _, ok := r.proxy.Failures("other"); ok {
		t.Error("failures of a server that is not configured")
	}
}

// A known limit of the archive explains both a forwarded error response and a 403, but neither a
// 401 nor a 503.
func TestFailures_NameTheLimitOfTheServer(t *testing.T) {
	for answer, wants := range map[int]bool{404: true, 403: true, 413: true, 401: false, 503: false} {
		r := newFixture(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "3600") // too long to wait for
			w.WriteHeader(answer)
		})
		up := (*r.proxy.upstreams.Load())["pacs"].Upstream
		up.LimitOf = func(method string, target *url.URL, length int64) string {
			if method != http.MethodPost || target.Path != "/dicom-web/studies" || length != 7 {
				t.Errorf("%s %s, %d bytes", method, target, length)
			}
			return "it takes no studies; send instances"
		}
		must(t, r.proxy.SetUpstreams([]Upstream{up}))
		r.do(r.newRequest(http.MethodPost, "/pacs/studies", strings.NewReader("a study")))
		eventually(t, func() error { // A response arrives before it is recorded.
			last, _, _ := r.proxy.Failures("pacs")
			if len(last) != 1 || (last[0].Cause == "it takes no studies" && strings.HasPrefix(last[0].Do, "send instances")) != wants {
				return fmt.Errorf("%d: %+v", answer, last)
			}
			return nil
		})
	}
}

func TestHealth_OnlyAStoredUploadClearsAFailedUpload(t *testing.T) {
	var full atomic.Bool
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		if full.Load() && req.Method == http.MethodPost {
			w.WriteHeader(http.StatusInsufficientStorage)
		}
	})
	upload := func(isFull bool) {
		full.Store(isFull)
		r.do(r.newRequest(http.MethodPost, "/pacs/studies", strings.NewReader("a study")))
		r.get("/pacs/studies")
		eventually(t, func() error { // A response arrives before it is recorded.
			if done := r.proxy.Record("pacs"); done.Archive.Fails() != isFull || done.Sent.IsZero() != isFull {
				return fmt.Errorf("%+v", done)
			}
			return nil
		})
	}
	upload(true)
	upload(false)
}

// The caller's response does not wait for the job lookup.
func TestFailures_GetTheirJobLater(t *testing.T) {
	r := newFixture(t, respondWith(http.StatusInternalServerError))
	answered := make(chan struct{})
	r.proxy.FindJobs(func(f Failure) string {
		<-answered
		return "job of " + f.Operation
	})
	r.get("/pacs/studies")
	r.get("/pacs/studies/1.2.3")
	close(answered)
	eventually(t, func() error {
		last, _, _ := r.proxy.Failures("pacs")
		if len(last) != 2 || last[0].Job != "job of WADO" || last[1].Job != "job of QIDO" {
			return fmt.Errorf("%+v", last)
		}
		return nil
	})
}

// A routing rule with an unreachable archive fails thousands of times a second, and a hostile
// archive can send texts of any length.
func TestFailures_UseBoundedMemory(t *testing.T) {
	x := &transfer{server: "pacs", up: &upstream{proxy: new(Proxy), health: new(archiveHealth), failures: new(failureLog)}, failure: &problem.Trouble{
		Code: problem.CodeConnection, Message: strings.Repeat("é", 1<<20), Do: []string{strings.Repeat("x", 1<<20)}, Result: "unreachable",
	}}
	req := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/pacs/studies", nil)
	x.recordOutcome(req, http.StatusBadGateway, time.Second)
	last, _ := x.up.failures.list()
	for _, text := range []string{last[0].Cause, last[0].Do, last[0].Detail} {
		if len(text) > maxTextBytes+3 || strings.ContainsRune(text, '\uFFFD') {
			t.Errorf("%d bytes kept", len(text))
		}
	}
	x.failure = &problem.Trouble{Code: problem.CodeConnection, Result: "unreachable"}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	const many = 10_000
	for range many {
		x.recordOutcome(req, http.StatusBadGateway, time.Second)
	}
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / many; each > 2<<10 {
		t.Errorf("%d bytes for each", each)
	}
	if last, total := x.up.failures.list(); len(last) != MaxFailures || cap(x.up.failures.ring) > 2*MaxFailures || total != many+1 {
		t.Errorf("%d kept of %d", len(last), total)
	}
}

func TestFailures_IncludeTheArchivesTextOnlyIfPrivate(t *testing.T) {
	const patient = "no study 1.2.840.7 of Erika Mustermann here"
	for name, answer := range map[string]http.HandlerFunc{
		"an error page": respondWithError(500, "", "text/html", "<html><p>"+patient+"</p></html>"),
		"JSON":          respondWithError(409, "", "application/json", `{"detail": "`+patient+`"}`),
		"a refusal":     respondWithError(403, "", "text/plain", patient),
		"a challenge":   respondWithError(401, `Bearer error_description="`+patient+`"`, "text/plain", ""),
		"a warning": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Warning", `299 pacs "`+patient+`"`)
			w.WriteHeader(http.StatusBadRequest)
		},
	} {
		for private, wantText := range map[bool]string{true: "no study (UID) of Erika Mustermann here", false: ""} {
			t.Run(fmt.Sprint(name, ", ", private), func(t *testing.T) {
				r := newFixture(t, answer, func(c *Config, _ *TransportConfig) { c.Private = private })
				r.do(r.newRequest(http.MethodPost, "/pacs/studies", strings.NewReader("a study")))
				eventually(t, func() error { // A response arrives before it is recorded.
					if !strings.Contains(r.log.String(), "request failed") {
						return errors.New("not logged")
					}
					return nil
				})
				record := r.proxy.Record("pacs")
				wantEqual(t, "said", record.Last.Said, wantText)
				record.Last.Said = ""
				if rest := fmt.Sprint(*record.Last, record.Archive, r.log.String()); strings.Contains(rest, "Mustermann") {
					t.Error(rest)
				}
			})
		}
	}
}
