package node

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/testkit/idptest"
)

// broken is a send that fails: what is other than where it works.
type broken struct {
	provider   *idptest.Answer // nil: it grants
	archive    http.Handler    // nil: it takes what has a token
	expired    bool            // the archive's certificate is
	down       bool            // the archive
	strangerCA bool            // the provider's certificate is signed by nobody known here
	gate       idptest.GateScript

	half  string
	cause string // the first sentence
}

func says(status int, text string) *idptest.Answer {
	return &idptest.Answer{Kind: idptest.Raw, Status: status, Header: map[string]string{"Content-Type": "application/json"}, Body: text}
}

func answers(status int, text string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Retry-After", "3600") // for which nobody waits
		w.WriteHeader(status)
		_, _ = io.WriteString(w, text)
	})
}

// sends are what goes wrong in the field. An operator who reads the first sentence and
// no other knows what it is.
var sends = map[string]broken{
	"client secret expired": {
		provider: says(401, `{"error":"invalid_client","error_description":"AADSTS7000222: The provided client secret keys are expired.","error_codes":[7000222]}`),
		half:     "token", cause: "Entra ID: the client secret has expired",
	},
	"wrong tenant": {
		provider: says(400, `{"error":"invalid_request","error_description":"AADSTS90002: Tenant 'x' not found.","error_codes":[90002]}`),
		half:     "token", cause: "Entra ID: there is no such tenant",
	},
	"client secret wrong":          {provider: says(401, `{"error":"invalid_client"}`), half: "token", cause: "the provider does not accept this client"},
	"provider throttles":           {provider: &idptest.Answer{Kind: idptest.Throttle, RetryAfter: "60"}, half: "token", cause: "the provider throttles"},
	"provider's CA unknown":        {strangerCA: true, half: "token", cause: "the provider's certificate was issued by a CA that this machine does not trust"},
	"role missing":                 {gate: idptest.GateScript{Forbid: true}, half: "archive", cause: "the client lacks a permission at the archive, usually a role"},
	"token not taken":              {gate: idptest.GateScript{Refuse: 401}, half: "archive", cause: "the archive does not accept the token"},
	"login redirect":               {gate: idptest.GateScript{Refuse: 302}, half: "archive", cause: "a login page came in place of DICOM"},
	"subscription key missing":     {archive: answers(401, `{"statusCode":401,"message":"Access denied due to missing subscription key."}`), half: "archive", cause: "Azure API Management in front of the archive got no valid subscription key"},
	"archive's certificate":        {expired: true, half: "archive", cause: "no TLS with the archive: the server's certificate has expired"},
	"archive down":                 {down: true, half: "archive", cause: "the archive is down, or Url has a wrong port"},
	"upload too large":             {archive: answers(413, "CANARY"), half: "archive", cause: "the upload is larger than the archive, or a proxy in front of it, accepts"},
	"archive's quota gone":         {archive: answers(429, "CANARY"), half: "archive", cause: "the archive's quota of requests is used up"},
	"no DICOMweb at this address":  {archive: answers(404, "CANARY"), half: "archive", cause: "the archive has nothing at this address"},
	"a part of the instances only": {archive: answers(202, "CANARY"), half: "archive", cause: "the archive stored only some of the instances"},
}

// node starts what the broken send goes through.
func (b broken) node(t *testing.T) *Node {
	t.Helper()
	ca, err := idptest.NewCA()
	if err != nil {
		t.Fatal(err)
	}
	idp := idptest.New(idptest.Options{Clients: []idptest.Client{{ID: clientID, Secrets: []string{oldSecret}}}})
	if b.provider != nil {
		idp.Always(*b.provider)
	}
	var issuer, archive idptest.ServerOptions
	if b.strangerCA {
		issuer.TLS, err = ca.Server()
	}
	if b.expired {
		archive.TLS, err = ca.ExpiredServer()
	}
	if err != nil {
		t.Fatal(err)
	}
	if b.archive == nil {
		gate := idptest.NewGate(idptest.GateConfig{State: idp.State, Handler: answers(200, "")})
		gate.Script(b.gate)
		b.archive = gate
	}
	serve := func(h http.Handler, opts idptest.ServerOptions) *idptest.Server {
		s, err := idptest.Listen(h, opts)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Close)
		return s
	}
	remote := serve(b.archive, archive)
	if b.down {
		remote.Down()
	}
	server := map[string]any{"Url": remote.URL + "/dicom-web/", "TokenEndpoint": serve(idp, issuer).URL + "/token", "ClientId": clientID, "ClientSecretFile": secretFile(t, oldSecret)}
	if b.expired {
		server["VerifySSL"] = filepath.Join(t.TempDir(), "ca.pem")
		write(t, server["VerifySSL"].(string), string(ca.PEM()))
	}
	n, _ := started(t, map[string]any{"Servers": map[string]any{"pacs": server}})
	return n
}

func failuresOf(t *testing.T, n *Node, query string) (admin.Failures, string) {
	t.Helper()
	rec := httptest.NewRecorder()
	n.Admin().ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/dicomweb-oauth/failures"+query, nil))
	var answer struct{ Data admin.Failures }
	if err := json.Unmarshal(rec.Body.Bytes(), &answer); err != nil || rec.Code != http.StatusOK {
		t.Fatalf("%d %s: %v", rec.Code, rec.Body, err)
	}
	return answer.Data, rec.Body.String()
}

func TestFailures_TheFirstSentenceNamesTheCause(t *testing.T) {
	t.Parallel()
	for name, b := range sends {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := b.node(t)
			const upload = "a study, and CANARY in it"
			req := httptest.NewRequestWithContext(context.Background(), http.MethodPost, "/pacs/studies/1.2.840.99999?PatientName=CANARY", strings.NewReader(upload))
			n.Data().ServeHTTP(httptest.NewRecorder(), req)
			all, text := failuresOf(t, n, "?server=pacs")
			if len(all.Failures) != 1 || all.Total["pacs"] != 1 {
				t.Fatalf("%s", text)
			}
			f := all.Failures[0]
			if !strings.HasPrefix(f.Cause, b.cause) || f.Half != b.half || f.Operation != "STOW" || f.Do == "" || f.Size != int64(len(upload)) {
				t.Errorf("got %+v\nwant %s: %s", f, b.half, b.cause)
			}
			for _, canary := range []string{"CANARY", "1.2.840", oldSecret} {
				if strings.Contains(text, canary) {
					t.Errorf("%s in %s", canary, text)
				}
			}
		})
	}
}

func TestFailures_WhatWorksIsNone(t *testing.T) {
	t.Parallel()
	n := broken{}.node(t)
	if rec := get(n, "/pacs/studies"); rec.Code != http.StatusOK {
		t.Fatalf("%d %s", rec.Code, rec.Body)
	}
	if all, text := failuresOf(t, n, ""); len(all.Failures) != 0 || !strings.Contains(text, `"failures":[]`) {
		t.Error(text)
	}
}

// What is refused is not sent again without people, so a doubt counts against it.
func TestRefuses_OnlyIfAllUploadsThatJustFailedWereAboutTheirImages(t *testing.T) {
	t.Parallel()
	for requests, want := range map[string]bool{"POST 400": true, "POST 400,GET 507": true, "GET 400": false, "POST 507,POST 400": false} {
		n := broken{archive: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			status, _ := strconv.Atoi(r.URL.RawQuery)
			answers(status, "").ServeHTTP(w, r)
		})}.node(t)
		for request := range strings.SplitSeq(requests, ",") {
			method, status, _ := strings.Cut(request, " ")
			n.Data().ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), method, "/pacs/studies?"+status, strings.NewReader("a study")))
		}
		if got := n.Refuses("pacs", time.Time{}); got != want || n.Refuses("pacs", time.Now()) {
			t.Errorf("%s: %v, and since then %v", requests, got, n.Refuses("pacs", time.Now()))
		}
	}
}
