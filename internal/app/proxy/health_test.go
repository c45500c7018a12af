package proxy

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/app/problem"
)

// waitForArchiveState waits for a state, because a request is recorded after its response has been
// sent.
func waitForArchiveState(r *proxyFixture, state string) ArchiveStatus {
	r.t.Helper()
	var s ArchiveStatus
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
		"401":          {respondWithError(401, `Bearer error="invalid_token"`, "text/plain", ""), ArchiveRefuses, "AUTH-001", "401"},
		"403":          {respondWithError(403, "", "text/plain", ""), ArchiveRefuses, "AUTH-002", "403"},
		"407":          {respondWithError(407, "", "text/plain", ""), ArchiveRefuses, "NET-002", "407"},
		"login page":   {respondWithError(200, "", "text/html", "<html>"), ArchiveRefuses, "AUTH-001", "login page"},
		"way to login": {login, ArchiveRefuses, "AUTH-001", "login.example"},
		"cut":          {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, ArchiveUnreachable, "NET-002", "was interrupted"},
	} {
		t.Run(name, func(t *testing.T) {
			var healthy atomic.Bool
			r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
				if !healthy.Load() {
					c.answer(w, req)
				}
			})
			wantEqual(t, "before", r.proxy.Record("pacs").Archive.State, ArchiveUnknown)
			r.get("/pacs/studies")
			r.waitForMetric(1, "transfer_failures_total", "pacs", "archive")
			s := waitForArchiveState(r, c.state)
			if s.ErrorCode != c.code || s.Failures != 1 || !strings.Contains(s.Reason, c.reason) || s.Hint == "" || s.Since == "" {
				t.Errorf("%+v", s)
			}
			healthy.Store(true)
			r.get("/pacs/studies")
			waitForArchiveState(r, ArchiveOK)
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
	wantEqual(t, "an upload that could not be sent again", r.proxy.Record("pacs").Archive.State, ArchiveUnknown)

	r = newFixture(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "3600") // too long to wait for
		w.WriteHeader(http.StatusServiceUnavailable)
	})
	for range failedUploadsThreshold {
		r.get("/pacs/studies")
	}
	r.waitForMetric(failedUploadsThreshold, "transfers_total", "pacs", "remote_error")
	wantEqual(t, "a fault that the caller sees", r.proxy.Record("pacs").Archive.State, ArchiveUnknown)

	for _, f := range []*problem.Trouble{problem.ClientGone(context.Canceled), problemForCancelCause(errClosing), problemForCancelCause(errCallerStalled), invalidRequestProblem(400, "x", "y"), {Code: "AUTH-003", Half: problem.Token}} {
		var h archiveHealth
		for range failedUploadsThreshold {
			h.recordFailure(f, true)
		}
		if h.statusLocked().Fails() {
			t.Errorf("%v counts", f)
		}
	}
}

func TestHealth_ReportsTheCauseThatStillApplies(t *testing.T) {
	fails := func(f problem.Trouble, upload bool) func(*archiveHealth) {
		f.Half = problem.Archive
		return func(h *archiveHealth) { h.recordFailure(&f, upload) }
	}
	full, down := fails(problem.Trouble{Cause: "full"}, true), fails(problem.Trouble{Code: problem.CodeConnection, Cause: "down"}, true)
	hangs, bad := fails(problem.Trouble{Code: problem.CodeTimeout, Cause: "hangs"}, true), fails(problem.Trouble{OfImages: true, Cause: "bad"}, true)
	slow := fails(problem.Trouble{Code: problem.CodeTimeout, Cause: "slow"}, false)
	late := fails(problem.Trouble{Code: problem.CodeCredentials, Remote: 401, Passing: true, Cause: "late"}, true)
	query, stored := (*archiveHealth).recordResponse, func(h *archiveHealth) { h.recordResponse(); h.recordSuccess(true) }
	type story = []func(*archiveHealth)
	for name, c := range map[string]struct {
		story story
		cause string
	}{
		"full, and it answers queries":  {story{full, query}, "full"},
		"hangs over uploads only":       {story{hangs, query}, "hangs"},
		"was down, and answers queries": {story{down, query}, ""},
		"full, then down":               {story{full, down}, "down"},
		"down, then full":               {story{down, full}, "full"},
		"full, down, and back":          {story{full, down, query}, "full"},
		"a query was slow":              {story{slow, query}, ""},
		"since mended":                  {story{full, stored}, ""},
		"bad studies between good ones": {story{bad, bad, stored, bad, bad}, ""},
		"only bad ones":                 {story{bad, bad, bad}, "bad"},
		"no upload can be repeated":     {story{late, late, late}, "late"},
	} {
		var h archiveHealth
		for _, step := range c.story {
			step(&h)
		}
		wantEqual(t, name, h.statusLocked().Cause, c.cause)
	}
}

func TestHealth_SurvivesAReloadUnlessTheURLChanges(t *testing.T) {
	r := newFixture(t, respondWith(401))
	r.get("/pacs/studies")
	waitForArchiveState(r, ArchiveRefuses)
	r.setUpstream(r.archive.URL+"/dicom-web/", TransportConfig{})
	wantEqual(t, "state", r.proxy.Record("pacs").Archive.State, ArchiveRefuses)
	r.setUpstream(r.archive.URL, TransportConfig{})
	wantEqual(t, "state of a server that has moved", r.proxy.Record("pacs").Archive.State, ArchiveUnknown)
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
	upload(ArchiveOK)
	r.setUpstream(r.archive.URL+"/wrong/", TransportConfig{})
	wantEqual(t, "a test of the wrong Url passes", r.proxy.Probe(t.Context(), "pacs").Accepted, false)
	upload(ArchiveRefuses)
	r.setUpstream(r.archive.URL+"/dicom-web/", TransportConfig{})
	wantEqual(t, "a test of the right one passes", r.proxy.Probe(t.Context(), "pacs").Accepted, true)
	waitForArchiveState(r, ArchiveOK)
}
