package node

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/testkit/idptest"
)

// failureCase describes how a failing upload differs from a working one, and the expected report.
type failureCase struct {
	provider  *idptest.Response // if nil, the provider grants tokens
	archive   http.Handler      // if nil, the archive accepts any valid token
	expired   bool              // the archive's certificate has expired
	down      bool              // the archive is down
	unknownCA bool              // the provider's certificate is signed by an untrusted CA
	gate      idptest.GateScript

	side  string
	cause string // expected first sentence of the report
}

func providerResponse(status int, text string) *idptest.Response {
	return &idptest.Response{Kind: idptest.Raw, Status: status, Header: map[string]string{"Content-Type": "application/json"}, Body: text}
}

func respondWith(status int, text string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Content-Type", "application/json")
		if status != http.StatusForbidden { // That would be a used-up quota.
			w.Header().Set("Retry-After", "3600") // too long for the proxy to wait
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, text)
	})
}

// failureCases are failures that occur in practice. For each, the first sentence of the report must
// be enough for an operator to understand the cause.
var failureCases = map[string]failureCase{
	"client secret expired": {
		provider: providerResponse(401, `{"error":"invalid_client","error_description":"AADSTS7000222: The provided client secret keys are expired.","error_codes":[7000222]}`),
		side:     "token", cause: "Entra ID: the client secret has expired",
	},
	"wrong tenant": {
		provider: providerResponse(400, `{"error":"invalid_request","error_description":"AADSTS90002: Tenant 'x' not found.","error_codes":[90002]}`),
		side:     "token", cause: "Entra ID: the tenant does not exist",
	},
	"client secret wrong":          {provider: providerResponse(401, `{"error":"invalid_client"}`), side: "token", cause: "the identity provider does not accept this client"},
	"provider throttles":           {provider: &idptest.Response{Kind: idptest.Throttle, RetryAfter: "60"}, side: "token", cause: "the identity provider is throttling"},
	"provider's CA unknown":        {unknownCA: true, side: "token", cause: "the identity provider's certificate was issued by a CA that this machine does not trust"},
	"role missing":                 {gate: idptest.GateScript{Forbid: true}, side: "archive", cause: "the client lacks a permission at the archive, usually a role"},
	"token not taken":              {gate: idptest.GateScript{RejectStatus: 401}, side: "archive", cause: "the archive does not accept the token"},
	"login redirect":               {gate: idptest.GateScript{RejectStatus: 302}, side: "archive", cause: "the response is a login page instead of DICOM"},
	"subscription key missing":     {archive: respondWith(401, `{"statusCode":401,"message":"Access denied due to missing subscription key."}`), side: "archive", cause: "Azure API Management in front of the archive received no valid subscription key"},
	"archive's certificate":        {expired: true, side: "archive", cause: "the TLS connection to the archive failed: the server's certificate has expired"},
	"archive down":                 {down: true, side: "archive", cause: "the archive is down, or Url has a wrong port"},
	"upload too large":             {archive: respondWith(413, "CANARY"), side: "archive", cause: "the upload is larger than the archive, or a proxy in front of it, accepts"},
	"archive's quota gone":         {archive: respondWith(429, "CANARY"), side: "archive", cause: "the archive's rate limit is exceeded"},
	"no DICOMweb at this address":  {archive: respondWith(404, "CANARY"), side: "archive", cause: "the archive found nothing at this URL"},
	"a part of the instances only": {archive: respondWith(202, "CANARY"), side: "archive", cause: "the archive stored only some of the images"},
}

// startNode starts the case's provider and archive, and a node that uses them.
func (c failureCase) startNode(t *testing.T) *Node {
	t.Helper()
	ca, err := idptest.NewCA()
	if err != nil {
		t.Fatal(err)
	}
	idp := idptest.New(idptest.Options{Clients: []idptest.Client{{ID: clientID, Secrets: []string{oldSecret}}}})
	if c.provider != nil {
		idp.Always(*c.provider)
	}
	var issuer, archive idptest.ServerOptions
	if c.unknownCA {
		issuer.TLS, err = ca.Server()
	}
	if c.expired {
		archive.TLS, err = ca.ExpiredServer()
	}
	if err != nil {
		t.Fatal(err)
	}
	if c.archive == nil {
		gate := idptest.NewGate(idptest.GateConfig{State: idp.State, Handler: respondWith(200, "")})
		gate.Script(c.gate)
		c.archive = gate
	}
	serve := func(h http.Handler, opts idptest.ServerOptions) *idptest.Server {
		s, err := idptest.Listen(h, opts)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Close)
		return s
	}
	remote := serve(c.archive, archive)
	if c.down {
		remote.Down()
	}
	server := map[string]any{"Url": remote.URL + "/dicom-web/", "TokenEndpoint": serve(idp, issuer).URL + "/token", "ClientId": clientID, "ClientSecretFile": secretFile(t, oldSecret)}
	if c.expired {
		server["VerifySSL"] = filepath.Join(t.TempDir(), "ca.pem")
		writeFile(t, server["VerifySSL"].(string), string(ca.PEM()))
	}
	n, _ := startNode(t, map[string]any{"Servers": map[string]any{"pacs": server}})
	return n
}

func getFailures(t *testing.T, n *Node, query string) (admin.Failures, string) {
	t.Helper()
	rec := httptest.NewRecorder()
	n.Admin().ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/dicomweb-oauth/failures"+query, nil))
	var response struct{ Data admin.Failures }
	if err := json.Unmarshal(rec.Body.Bytes(), &response); err != nil || rec.Code != http.StatusOK {
		t.Fatalf("%d %s: %v", rec.Code, rec.Body, err)
	}
	return response.Data, rec.Body.String()
}

func TestFailures_TheFirstSentenceNamesTheCause(t *testing.T) {
	t.Parallel()
	for name, b := range failureCases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := b.startNode(t)
			const upload = "a study, and CANARY in it"
			req := httptest.NewRequestWithContext(context.Background(), http.MethodPost, "/pacs/studies/1.2.840.99999?PatientName=CANARY", strings.NewReader(upload))
			n.Data().ServeHTTP(httptest.NewRecorder(), req)
			all, text := getFailures(t, n, "?server=pacs")
			if len(all.Failures) != 1 || all.Total["pacs"] != 1 {
				t.Fatalf("%s", text)
			}
			f := all.Failures[0]
			if !strings.HasPrefix(f.Cause, b.cause) || f.Side != b.side || f.Operation != "STOW" || f.Advice == "" || f.Size != int64(len(upload)) {
				t.Errorf("got %+v\nwant %s: %s", f, b.side, b.cause)
			}
			for _, canary := range []string{"CANARY", "1.2.840", oldSecret} {
				if strings.Contains(text, canary) {
					t.Errorf("%s in %s", canary, text)
				}
			}
		})
	}
}

func TestFailures_ListIsEmptyAfterASuccess(t *testing.T) {
	t.Parallel()
	n := failureCase{}.startNode(t)
	if rec := get(n, "/pacs/studies"); rec.Code != http.StatusOK {
		t.Fatalf("%d %s", rec.Code, rec.Body)
	}
	if all, text := getFailures(t, n, ""); len(all.Failures) != 0 || !strings.Contains(text, `"failures":[]`) {
		t.Error(text)
	}
}
