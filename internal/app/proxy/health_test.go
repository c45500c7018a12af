package proxy

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/testkit/memnet"
)

// archiveIs waits for a state: a request is noted after its answer has gone out.
func archiveIs(r *rig, state string) ArchiveStatus {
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

func TestHealth_FollowsTheServersLastAnswers(t *testing.T) {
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
		"401":          {refuse(401, `Bearer error="invalid_token"`, "text/plain", ""), ArchiveRefuses, "AUTH-001", "401"},
		"403":          {refuse(403, "", "text/plain", ""), ArchiveRefuses, "AUTH-002", "403"},
		"407":          {refuse(407, "", "text/plain", ""), ArchiveRefuses, "NET-002", "407"},
		"login page":   {refuse(200, "", "text/html", "<html>"), ArchiveRefuses, "AUTH-001", "login page"},
		"way to login": {login, ArchiveRefuses, "AUTH-001", "login.example"},
		"cut":          {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, ArchiveUnreachable, "NET-002", "was interrupted"},
	} {
		t.Run(name, func(t *testing.T) {
			var well atomic.Bool
			r := newRig(t, func(w http.ResponseWriter, req *http.Request) {
				if !well.Load() {
					c.answer(w, req)
				}
			})
			want(t, "before", r.proxy.Record("pacs").Archive.State, ArchiveUnknown)
			r.get("/pacs/studies")
			r.counts(1, "transfer_failures_total", "pacs", "archive")
			s := archiveIs(r, c.state)
			if s.ErrorCode != c.code || s.Failures != 1 || !strings.Contains(s.Reason, c.reason) || s.Hint == "" || s.Since == "" {
				t.Errorf("%+v", s)
			}
			well.Store(true)
			r.get("/pacs/studies")
			archiveIs(r, ArchiveOK)
			well.Store(false)
			r.get("/pacs/studies")
			want(t, "failures in a row", archiveIs(r, c.state).Failures, 1)
		})
	}
}

func TestHealth_WhatIsNoFaultOfTheServersDoesNotCount(t *testing.T) {
	r := newRig(t, gate("token-2", 1<<40, size))
	r.do(r.request(http.MethodPost, "/pacs/studies", io.NopCloser(newPattern(12<<20)))) // the next one works
	r.counts(1, "transfer_failures_total", "pacs", "archive")
	want(t, "an upload that could not be sent again", r.proxy.Record("pacs").Archive.State, ArchiveUnknown)

	r = newRig(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "3600") // for which nobody waits
		w.WriteHeader(http.StatusServiceUnavailable)
	})
	for range doubts {
		r.get("/pacs/studies")
	}
	r.counts(doubts, "transfers_total", "pacs", "remote_error")
	want(t, "a fault that the caller sees", r.proxy.Record("pacs").Archive.State, ArchiveUnknown)

	for _, f := range []*problem.Trouble{problem.ClientGone(context.Canceled), cancelledBy(errClosing), cancelledBy(errIdle), rejected(400, "x", "y"), {Code: "AUTH-003", Half: problem.Token}} {
		var h health
		for range doubts {
			h.met(f, true)
		}
		if h.status().Fails() {
			t.Errorf("%v counts", f)
		}
	}
}

func TestHealth_WhatEndsAFailureOfUploads(t *testing.T) {
	fails := func(f problem.Trouble, upload bool) func(*health) {
		f.Half = problem.Archive
		return func(h *health) { h.met(&f, upload) }
	}
	full, down := fails(problem.Trouble{Cause: "full"}, true), fails(problem.Trouble{Code: problem.CodeConnection, Cause: "down"}, true)
	hangs, bad := fails(problem.Trouble{Code: problem.CodeTimeout, Cause: "hangs"}, true), fails(problem.Trouble{OfImages: true, Cause: "bad"}, true)
	slow := fails(problem.Trouble{Code: problem.CodeTimeout, Cause: "slow"}, false)
	late := fails(problem.Trouble{Code: problem.CodeCredentials, Remote: 401, Passing: true, Cause: "late"}, true)
	query, stored := (*health).answered, func(h *health) { h.answered(); h.succeeded(true) }
	type story = []func(*health)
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
		var h health
		for _, step := range c.story {
			step(&h)
		}
		want(t, name, h.status().Cause, c.cause)
	}
}

func TestHealth_OutlivesANewWayToTheServer(t *testing.T) {
	r := newRig(t, status(401))
	r.get("/pacs/studies")
	archiveIs(r, ArchiveRefuses)
	r.aim(r.remote.URL+"/dicom-web/", TransportConfig{})
	want(t, "state", r.proxy.Record("pacs").Archive.State, ArchiveRefuses)
	r.aim(r.remote.URL, TransportConfig{})
	want(t, "state of a server that has moved", r.proxy.Record("pacs").Archive.State, ArchiveUnknown)
}

func TestProbe_AsksForNobody(t *testing.T) {
	var asked *http.Request
	r := newRig(t, func(w http.ResponseWriter, req *http.Request) {
		asked = req.Clone(context.Background())
		w.Header().Set("Content-Type", "application/dicom+json")
		io.WriteString(w, `["canary patient"]`)
	})
	got := r.proxy.Probe(t.Context(), "pacs")
	if !got.Accepted || got.HTTPStatus != 200 || got.Message != "" {
		t.Errorf("%+v", got)
	}
	want(t, "request", asked.Method+" "+asked.RequestURI, "GET /dicom-web/studies?StudyInstanceUID=2.25.0&limit=1")
	want(t, "token", asked.Header.Get("Authorization"), "Bearer token-1")
	want(t, "state", r.proxy.Record("pacs").Archive.State, ArchiveOK)
	text, err := json.Marshal(got)
	must(t, err)
	if strings.Contains(string(text), "canary") {
		t.Errorf("shows what the archive answered: %s", text)
	}
}

func TestProbe_SaysWhyNot(t *testing.T) {
	for name, c := range map[string]struct {
		answer   http.HandlerFunc
		accepted bool
		status   int
		says     string
	}{
		"401": {refuse(401, `Bearer error_description="wrong audience"`, "text/plain", "the body"), false, 502, "wrong audience"},
		"403": {refuse(403, "", "text/plain", ""), false, 502, "403"},
		"404": {status(404), false, 502, "nothing at this address"},
		"400": {refuse(400, "", "text/html", "<title>400 Request Header Or Cookie Too Large</title>"), false, 502, "request header"},
		"406": {status(406), true, 200, "did not refuse"},
		"503": {status(503), false, 502, "an error of the archive"},
	} {
		r := newRig(t, c.answer)
		got := r.proxy.Probe(t.Context(), "pacs")
		want(t, name+": accepted", got.Accepted, c.accepted)
		if !got.Accepted {
			want(t, name+": our status", got.Status, c.status)
		}
		if !strings.Contains(got.Message, c.says) {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestProbe_OfAServerThatThinksTooLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		on := place{host: memnet.New(1).Host("10.0.0.1")}
		r := newRigOn(t, on, func(_ http.ResponseWriter, req *http.Request) { <-req.Context().Done() }, nil)
		began := time.Now()
		got := r.proxy.Probe(t.Context(), "pacs")
		want(t, "took", time.Since(began), probeTime)
		want(t, "code", got.ErrorCode, "NET-001")
		want(t, "our status", got.Status, 504)
	})
}

func TestHealth_SaysNothingOfAnotherAddress(t *testing.T) {
	r := newRig(t, func(w http.ResponseWriter, req *http.Request) {
		if !strings.HasPrefix(req.URL.Path, "/dicom-web/") {
			w.WriteHeader(http.StatusNotFound)
		}
	})
	upload := func(state string) {
		r.do(r.request(http.MethodPost, "/pacs/studies", strings.NewReader("a study")))
		archiveIs(r, state)
	}
	upload(ArchiveOK)
	r.aim(r.remote.URL+"/wrong/", TransportConfig{})
	want(t, "a test of the wrong Url passes", r.proxy.Probe(t.Context(), "pacs").Accepted, false)
	upload(ArchiveRefuses)
	r.aim(r.remote.URL+"/dicom-web/", TransportConfig{})
	want(t, "a test of the right one passes", r.proxy.Probe(t.Context(), "pacs").Accepted, true)
	archiveIs(r, ArchiveOK)
}
