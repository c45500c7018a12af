package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/domain/dicomweb"
)

func TestFailures_OldestAreDroppedButStillCounted(t *testing.T) {
	r := newFixture(t, respondWith(http.StatusInternalServerError))
	for range transfers.MaxFailures + 3 {
		r.get("/pacs/studies")
	}
	r.waitForMetric(transfers.MaxFailures+3, "transfers_total", "pacs", "remote_error")
	r.get("/pacs/studies/1.2.3")
	eventually(t, func() error { // A response arrives before it is recorded.
		last, total, ok := r.proxy.Failures("pacs")
		if !ok || total["pacs"] != transfers.MaxFailures+4 {
			return fmt.Errorf("%v counted", total)
		}
		wantEqual(t, "remembered", len(last), transfers.MaxFailures)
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
			if answer == http.StatusServiceUnavailable {
				w.Header().Set("Retry-After", "3600") // too long to wait for
			}
			w.WriteHeader(answer)
		})
		up := (*r.proxy.upstreams.Load())["pacs"].Upstream
		up.ExplainLimit = func(method string, target *url.URL, length int64) (cause, fix string) {
			if method != http.MethodPost || target.Path != "/dicom-web/studies" || length != 7 {
				t.Errorf("%s %s, %d bytes", method, target, length)
			}
			return "it takes no studies", "send instances"
		}
		must(t, r.proxy.SetUpstreams([]Upstream{up}))
		r.do(r.newRequest(http.MethodPost, "/pacs/studies", strings.NewReader("a study")))
		eventually(t, func() error { // A response arrives before it is recorded.
			last, _, _ := r.proxy.Failures("pacs")
			if len(last) != 1 || (last[0].Cause == "it takes no studies" && strings.HasPrefix(last[0].Advice, "send instances")) != wants {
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
			if done := r.proxy.Record("pacs"); done.Archive.Fails() != isFull || done.LastUploadAt.IsZero() != isFull {
				return fmt.Errorf("%+v", done)
			}
			return nil
		})
	}
	upload(true)
	upload(false)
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
				wantEqual(t, "said", record.LastFailure.ArchiveText, wantText)
				record.LastFailure.ArchiveText = ""
				if rest := fmt.Sprint(*record.LastFailure, record.Archive, r.log.String()); strings.Contains(rest, "Mustermann") {
					t.Error(rest)
				}
			})
		}
	}
}

// waitForArchiveState waits for a state, because a request is recorded after its response has been
// sent.
func waitForArchiveState(r *proxyFixture, state string) transfers.ArchiveStatus {
	r.t.Helper()
	var s transfers.ArchiveStatus
	eventually(r.t, func() error {
		s = r.proxy.Record("pacs").Archive
		if s.State != state {
			return fmt.Errorf("archive is %+v, want %s", s, state)
		}
		return nil
	})
	return s
}

func TestHealth_FollowsTheLatestResponses(t *testing.T) {
	login := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "https://login.example/start")
		w.WriteHeader(http.StatusFound)
	}
	for name, c := range map[string]struct {
		answer http.HandlerFunc
		state  string
		code   string
		reason string
	}{
		"401":          {respondWithError(401, `Bearer error="invalid_token"`, "text/plain", ""), transfers.ArchiveRefuses, "AUTH-001", "401"},
		"403":          {respondWithError(403, "", "text/plain", ""), transfers.ArchiveRefuses, "AUTH-002", "403"},
		"407":          {respondWithError(407, "", "text/plain", ""), transfers.ArchiveRefuses, "NET-002", "407"},
		"login page":   {respondWithError(200, "", "text/html", "<html>"), transfers.ArchiveRefuses, "AUTH-001", "login page"},
		"way to login": {login, transfers.ArchiveRefuses, "AUTH-001", "login.example"},
		"cut":          {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, transfers.ArchiveUnreachable, "NET-002", "was interrupted"},
	} {
		t.Run(name, func(t *testing.T) {
			var healthy atomic.Bool
			r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
				if !healthy.Load() {
					c.answer(w, req)
				}
			})
			wantEqual(t, "before", r.proxy.Record("pacs").Archive.State, transfers.ArchiveUnknown)
			r.get("/pacs/studies")
			r.waitForMetric(1, "transfer_failures_total", "pacs", "archive")
			s := waitForArchiveState(r, c.state)
			if s.ErrorCode != c.code || s.Failures != 1 || !strings.Contains(s.Reason, c.reason) || s.Hint == "" || s.Since == "" {
				t.Errorf("%+v", s)
			}
			healthy.Store(true)
			r.get("/pacs/studies")
			waitForArchiveState(r, transfers.ArchiveOK)
			healthy.Store(false)
			r.get("/pacs/studies")
			wantEqual(t, "failures in a row", waitForArchiveState(r, c.state).Failures, 1)
		})
	}
}

func TestHealth_IgnoresFailuresThatAreNotTheArchivesFault(t *testing.T) {
	r := newFixture(t, acceptOnlyToken("token-2", 1<<40, echoSizeAndChecksum))
	r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(12<<20)))) // The next upload would succeed.
	r.waitForMetric(1, "transfer_failures_total", "pacs", "archive")
	wantEqual(t, "an upload that could not be sent again", r.proxy.Record("pacs").Archive.State, transfers.ArchiveUnknown)

	r = newFixture(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "3600") // too long to wait for
		w.WriteHeader(http.StatusServiceUnavailable)
	})
	for range transfers.FailedUploadsThreshold {
		r.get("/pacs/studies")
	}
	r.waitForMetric(transfers.FailedUploadsThreshold, "transfers_total", "pacs", "remote_error")
	wantEqual(t, "a fault that the caller sees", r.proxy.Record("pacs").Archive.State, transfers.ArchiveUnknown)

	for _, f := range []*problem.Problem{problem.ClientGone(context.Canceled), problemForCancelCause(errClosing), problemForCancelCause(errCallerStalled), invalidRequestProblem(400, "x", "y"), {Code: "AUTH-003", Side: problem.SideToken}} {
		tracker := transfers.NewTracker()
		for range transfers.FailedUploadsThreshold {
			tracker.RecordFailure(transfers.Failure{Operation: dicomweb.OpStore}, f)
		}
		if tracker.Record().Archive.Fails() {
			t.Errorf("%v counts", f)
		}
	}
}

func TestHealth_SurvivesAReloadUnlessTheURLChanges(t *testing.T) {
	r := newFixture(t, respondWith(401))
	r.get("/pacs/studies")
	waitForArchiveState(r, transfers.ArchiveRefuses)
	r.setUpstream(r.archive.URL+"/dicom-web/", TransportConfig{})
	wantEqual(t, "state", r.proxy.Record("pacs").Archive.State, transfers.ArchiveRefuses)
	r.setUpstream(r.archive.URL, TransportConfig{})
	wantEqual(t, "state of a server that has moved", r.proxy.Record("pacs").Archive.State, transfers.ArchiveUnknown)
}

func TestHealth_OfTheOldURLDoesNotAffectTheNewURL(t *testing.T) {
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		if !strings.HasPrefix(req.URL.Path, "/dicom-web/") {
			w.WriteHeader(http.StatusNotFound)
		}
	})
	upload := func(state string) {
		r.do(r.newRequest(http.MethodPost, "/pacs/studies", strings.NewReader("a study")))
		waitForArchiveState(r, state)
	}
	upload(transfers.ArchiveOK)
	r.setUpstream(r.archive.URL+"/wrong/", TransportConfig{})
	wantEqual(t, "a test of the wrong Url passes", r.proxy.Probe(t.Context(), "pacs").Accepted, false)
	upload(transfers.ArchiveRefuses)
	r.setUpstream(r.archive.URL+"/dicom-web/", TransportConfig{})
	wantEqual(t, "a test of the right one passes", r.proxy.Probe(t.Context(), "pacs").Accepted, true)
	waitForArchiveState(r, transfers.ArchiveOK)
}
