package proxy

import (
	"bufio"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/datapath/reply"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens/provider"
)

// respondWithError responds with the status, the WWW-Authenticate challenge, the content type and
// the body.
func respondWithError(code int, challenge, kind, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		if challenge != "" {
			w.Header().Set("WWW-Authenticate", challenge)
		}
		w.Header().Set("Content-Type", kind)
		w.WriteHeader(code)
		io.WriteString(w, body)
	}
}

func remoteErrorIn(f reply.ErrorBody) map[string]any {
	words, _ := f.Details["words"].(map[string]any)
	return words
}

func TestRejection_IncludesTheArchivesErrorText(t *testing.T) {
	const azure = `{"statusCode":401,"message":"Access denied due to missing subscription key. Make sure to include subscription key when making requests to an API."}`
	for name, c := range map[string]struct {
		answer              http.HandlerFunc
		code, message, hint string
		words               map[string]string
	}{
		"expired token": {
			respondWithError(401, `Bearer error="invalid_token", error_description="The token expired at 12:00"`, "text/plain", ""),
			"AUTH-001", "invalid_token: The token expired at 12:00", "trusts this identity provider",
			map[string]string{"error": "invalid_token", "error_description": "The token expired at 12:00"},
		},
		"scope at 401": {
			respondWithError(401, `Bearer realm="x", error="insufficient_scope", error_description="dicom.read is missing", scope="dicom.read"`, "text/plain", ""),
			"AUTH-002", "insufficient_scope: dicom.read is missing", "Scope",
			map[string]string{"error": "insufficient_scope"},
		},
		"subscription key, by its body": {
			respondWithError(401, "", "application/json", azure),
			"AUTH-001", "subscription key", "HttpHeaders",
			map[string]string{"error_description": "Access denied due to missing subscription key"},
		},
		"subscription key, by its challenge": {
			respondWithError(401, `AzureApiManagementKey realm="https://x.azure-api.net",name="Ocp-Apim-Subscription-Key",type="header"`, "text/plain", ""),
			"AUTH-001", "subscription key", "Ocp-Apim-Subscription-Key", nil,
		},
		"permission": {
			respondWithError(403, "", "application/json", `{"error":{"message":"caller lacks healthcare.dicomStores.dicomWebRead","status":"PERMISSION_DENIED"}}`),
			"AUTH-002", "403 (Forbidden)", "lacks a permission",
			map[string]string{"error": "PERMISSION_DENIED", "error_description": "caller lacks healthcare.dicomStores.dicomWebRead"},
		},
		"Google, a VM without the scope": {
			respondWithError(403, `Bearer realm="https://accounts.google.com/", error="insufficient_scope"`, "application/json", `{"error":{"code":403,"message":"Request had insufficient authentication scopes.","status":"PERMISSION_DENIED"}}`),
			"AUTH-002", "scopes do not include the Healthcare API", "cloud-healthcare", nil,
		},
		"Google, no API": {
			respondWithError(403, "", "application/json", `{"error":{"code":403,"message":"Cloud Healthcare API has not been used in project 1 before or it is disabled.","status":"PERMISSION_DENIED"}}`),
			"AUTH-002", "not enabled in the project", "enable the API", nil,
		},
		"AWS, no policy": {
			respondWithError(403, "", "application/json", `{"Message":"User: arn:aws:sts::123456789012:assumed-role/orthanc/i-0 is not authorized to perform: medical-imaging:SearchDICOMStudies"}`),
			"AUTH-002", "no IAM policy allows this", "StoreDICOM", nil,
		},
		"AWS, wrong secret": {
			respondWithError(403, "", "application/json", `{"message":"The request signature we calculated does not match the signature you provided. Check your AWS Secret Access Key and signing method."}`),
			"AUTH-001", "does not match the access key id", "SecretAccessKey", nil,
		},
		"proxy": {respondWithError(407, "", "text/plain", "who are you?"), "NET-002", "407", "HttpProxy", map[string]string{"body": "who are you?"}},
		"login page": {
			respondWithError(200, "", "text/html; charset=utf-8", "<title>Log in</title>"),
			"AUTH-001", "login page", "bearer tokens", nil,
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t, c.answer)
			resp, body := r.get("/pacs/studies")
			f := parseErrorBody(t, body)
			wantEqual(t, "status", resp.StatusCode, http.StatusBadGateway)
			wantEqual(t, "code", f.ErrorCode, c.code)
			hints := strings.Join(f.Troubleshooting, " ")
			if !strings.Contains(f.Message+hints, c.message) || !strings.Contains(hints, c.hint) {
				t.Errorf("message %q, hints %q", f.Message, f.Troubleshooting)
			}
			for field, text := range c.words {
				if got, _ := remoteErrorIn(f)[field].(string); !strings.Contains(got, text) {
					t.Errorf("%s: %q in %v", field, text, f.Details)
				}
			}
			known, free, _ := strings.Cut(c.message, ": ")
			if log := r.log.String(); !strings.Contains(log, known) || free != "" && strings.Contains(log, free) {
				t.Errorf("the log does not say it, or in the server's words: %s", log)
			}
		})
	}
}

// Several web frameworks label a response as HTML unless the application sets a content type.
func TestRejection_DICOMResponseMislabelledAsHTMLIsDelivered(t *testing.T) {
	for _, c := range []struct {
		status       int
		method, body string
	}{
		{http.StatusOK, http.MethodPost, stowResponse(storedItem, "")},
		{http.StatusOK, http.MethodGet, "[]"},
		{http.StatusOK, http.MethodDelete, ""},
		{http.StatusNoContent, http.MethodGet, ""},
	} {
		r := newFixture(t, respondWithError(c.status, "", "text/html; charset=utf-8", c.body))
		req := r.newRequest(c.method, "/pacs/studies", strings.NewReader("a study"))
		req.Header.Set("Accept", "application/dicom+json")
		resp, body := r.do(req)
		if resp.StatusCode != c.status || body != c.body || resp.Header.Get("Content-Type") != "text/html; charset=utf-8" {
			t.Errorf("%s: %d %v %q", c.method, resp.StatusCode, resp.Header, body)
		}
		r.waitForMetric(1, "transfers_total", "pacs", "ok")
		wantEqual(t, "tokens", r.idp.grantCount(), 1)
	}
}

func TestRejection_LoginPageFailsUnlessHTMLIsExpected(t *testing.T) {
	r := newFixture(t, respondWithError(200, "", "text/html", "<html>Log in</html>"))
	for _, c := range []struct {
		method, path, accept string
		status               int
	}{
		{http.MethodGet, "/pacs/studies?limit=1", "*/*", 502},
		{http.MethodGet, "/pacs/studies/1.2/series/", "", 502},
		{http.MethodGet, "/pacs/studies/1.2", "*/*", 502},
		{http.MethodGet, "/pacs/studies/1.2/metadata", "*/*", 502},
		{http.MethodPost, "/pacs/studies", "application/dicom+json", 502},
		{http.MethodGet, "/pacs/studies/1.2/rendered", "*/*", 200},
		{http.MethodGet, "/pacs/studies/1.2", "text/html", 200},
		{http.MethodGet, "/pacs/index.html", "*/*", 200},
	} {
		req := r.newRequest(c.method, c.path, nil)
		req.Header.Set("Accept", c.accept)
		resp, _ := r.do(req)
		wantEqual(t, c.method+" "+c.path+" "+c.accept, resp.StatusCode, c.status)
	}
}

// echoEncodings are the encodings in which a server may echo a value from the request.
var echoEncodings = map[string]func(string) string{
	"plain":   func(s string) string { return s },
	"upper":   strings.ToUpper,
	"percent": url.QueryEscape,
	"hex":     func(s string) string { return hex.EncodeToString([]byte(s)) },
	"base64":  func(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) },
	"url64":   func(s string) string { return base64.RawURLEncoding.EncodeToString([]byte("x" + s)) },
	"json":    func(s string) string { return strings.ReplaceAll(s, "-", `\u002d`) },
	"html":    func(s string) string { return strings.ReplaceAll(s, "-", "&#45;") },
	"spaced":  func(s string) string { return s[:4] + "\x01" + s[4:] },
}

// showsSecret reports whether a text contains a secret in any of echoEncodings.
func showsSecret(text, secret string) bool {
	text, secret = strings.ToLower(text), strings.ToLower(secret)
	for _, encode := range echoEncodings {
		if strings.Contains(text, strings.ToLower(encode(secret))) {
			return true
		}
	}
	return false
}

func TestCanary_EchoedTokenIsRedacted(t *testing.T) {
	for name, encode := range echoEncodings {
		for _, code := range []int{200, 302, 401, 403, 407} {
			var sent []string
			r := newFixtureOn(t, fixtureEnv{tokenPrefix: "a-long-canary-of-a-token-"}, func(w http.ResponseWriter, req *http.Request) {
				token := strings.TrimPrefix(req.Header.Get("Authorization"), "Bearer ")
				sent = append(sent, token)
				echoed := encode(token)
				header := strings.Map(func(r rune) rune { return max(r, ' ') }, echoed)
				w.Header().Set("WWW-Authenticate", `Bearer realm="`+header+`", error="`+header+`", error_description="token `+header+` is bad"`)
				w.Header().Set("X-Request-Id", header)
				w.Header().Set("Location", "https://login.example/"+url.PathEscape(echoed))
				w.Header().Set("Content-Type", "application/json")
				if code == 200 {
					w.Header().Set("Content-Type", "text/html")
				}
				w.WriteHeader(code)
				if code == 200 {
					io.WriteString(w, "<html>")
				}
				fmt.Fprintf(w, `{"error":"x","message":"token %s is bad","error_codes":["%s"]}`, echoed, echoed)
			}, nil)
			_, body := r.get("/pacs/studies")
			parseErrorBody(t, body)
			if len(sent) == 0 {
				t.Fatal("the remote was not asked")
			}
			for _, token := range sent {
				if text := body + r.log.String(); showsSecret(text, token) {
					t.Errorf("%s at %d: %s shows in %s", name, code, token, text)
				}
			}
		}
	}
}

func TestHeaders_AreSentAndNeverShown(t *testing.T) {
	var got http.Header
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		got = req.Header
		w.Header().Set("Content-Type", "text/plain")
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprintf(w, "the key %s is not subscribed to a product", hex.EncodeToString([]byte(req.Header.Get("Ocp-Apim-Subscription-Key"))))
	})
	up := (*r.proxy.upstreams.Load())["pacs"].Upstream
	up.Headers = map[string]string{"Ocp-Apim-Subscription-Key": "canary-key-of-the-api", "X-Tenant": "a", "Accept": "application/json"}
	must(t, r.proxy.SetUpstreams([]Upstream{up}))
	req := r.newRequest(http.MethodGet, "/pacs/studies", nil)
	req.Header.Set("Ocp-Apim-Subscription-Key", "the caller's")
	_, body := r.do(req)
	wantEqual(t, "key", strings.Join(got.Values("Ocp-Apim-Subscription-Key"), "|"), "canary-key-of-the-api")
	wantEqual(t, "tenant", got.Get("X-Tenant"), "a")
	wantEqual(t, "token", got.Get("Authorization"), "Bearer token-2") // A 403 replaces a token that has never been accepted.
	if !strings.Contains(body, "the key [redacted] is not subscribed to a product") || showsSecret(body+r.log.String(), "canary-key-of-the-api") {
		t.Errorf("%s\n%s", body, r.log)
	}
}

// An archive's error may name a patient from the body of an upload. The proxy does not know that
// name, so it cannot redact it.
func TestRejection_OnlyTheCallerSeesTextThatMayNameAPatient(t *testing.T) {
	const patient = "DOE-JANE"
	for name, answer := range map[string]http.HandlerFunc{
		"challenge":            respondWithError(401, `Bearer error="invalid_token", error_description="no images of `+patient+`"`, "text/plain", ""),
		"a code of its own":    respondWithError(403, `Bearer error="`+patient+`"`, "text/plain", ""),
		"realm":                respondWithError(403, `Basic realm="`+patient+`"`, "text/plain", ""),
		"body":                 respondWithError(403, "", "application/json", `{"error":"`+patient+`","message":"`+patient+`"}`),
		"answer that is given": respondWithError(409, "", "text/plain", patient),
		"login page": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "https://login.example/"+patient+"?of="+patient)
			w.WriteHeader(http.StatusFound)
		},
		"another place": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "https://new.example/"+patient+"/studies")
			w.WriteHeader(http.StatusTemporaryRedirect)
		},
	} {
		r := newFixture(t, answer)
		_, body := r.do(r.newRequest(http.MethodPost, "/pacs/studies", strings.NewReader("a study")))
		if !strings.Contains(body, patient) {
			t.Errorf("%s: the caller is not told: %s", name, body)
		}
		r.waitForMetric(1, "http_requests_total", "POST", "dicomweb")
		last, _, _ := r.proxy.Failures("pacs")
		if all := fmt.Sprintf("%s %+v %+v", r.log, last, r.proxy.Record("pacs").Archive); strings.Contains(all, "DOE") {
			t.Errorf("%s: others are told: %s", name, all)
		}
	}
}

func TestRejection_LogContainsNoIdentifiersOfTheRequest(t *testing.T) {
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		name := req.URL.Query().Get("PatientName")
		w.Header().Set("WWW-Authenticate", `Bearer error="invalid_token", error_description="no `+name+` of `+req.URL.Path+` for you, Canary"`)
		w.Header().Set("Content-Type", "text/plain")
		w.WriteHeader(401)
		io.WriteString(w, "the study of "+name+" is not yours")
	})
	_, body := r.get("/pacs/studies/1.2.840.99/series?PatientName=CANARY%5EJOHN*&limit=1")
	if !strings.Contains(body, "the study of CANARY^JOHN* is not yours") {
		t.Errorf("the caller does not see the body: %s", body)
	}
	log := r.log.String()
	for _, named := range []string{"CANARY", "Canary", "JOHN", "1.2.840.99"} {
		if strings.Contains(log, named) {
			t.Errorf("%s stands in the log: %s", named, log)
		}
	}
	if !strings.Contains(log, "invalid_token") {
		t.Errorf("the log does not say why: %s", log)
	}
}

func TestRejection_ErrorTextIsBounded(t *testing.T) {
	long := strings.Repeat("why \x1b[2J\u202e ", 9<<10)
	r := newFixture(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("WWW-Authenticate", `Bearer error_description="`+strings.Repeat("because ", 12<<10)+`"`)
		w.Header().Set("Content-Type", "text/plain")
		w.WriteHeader(401)
		for {
			if _, err := io.WriteString(w, long); err != nil {
				return // The body is endless until the proxy closes the connection.
			}
		}
	})
	_, body := r.get("/pacs/studies")
	words := remoteErrorIn(parseErrorBody(t, body))
	for field, limit := range map[string]int{"body": 2 << 10, "error_description": 1 << 10, "challenge": 1 << 10} {
		got, _ := words[field].(string)
		if n := len([]rune(got)); n == 0 || n > limit || strings.ContainsAny(got, "\x1b\u202e") {
			t.Errorf("%s: %d characters, want 1 to %d that can be seen", field, n, limit)
		}
	}
	for line := range strings.Lines(r.log.String()) {
		if strings.Contains(line, "because") && len(line) > 900 {
			t.Errorf("a log line of %d bytes", len(line))
		}
	}
}

func TestTokenErrors_IncludeTheProvidersErrorAndHint(t *testing.T) {
	r := newFixture(t, func(http.ResponseWriter, *http.Request) { t.Error("the remote was asked") })
	r.idp.failWith((&provider.Error{
		Code: provider.CodeCredentials, Status: 401, OAuthError: "invalid_client",
		Words: provider.Words{Code: "invalid_client", Description: "AADSTS7000222: expired", TraceID: "t-1", Codes: []string{"7000222"}, Body: "for the caller"},
	}).WithHint(hint.New("the client secret has expired", "renew it")))
	_, _, err := r.source.Invalidate(t.Context())
	_, body := r.get("/pacs/studies")
	f := parseErrorBody(t, body)
	words := remoteErrorIn(f)
	wantEqual[any](t, "description", words["error_description"], "AADSTS7000222: expired")
	wantEqual[any](t, "trace", words["trace_id"], "t-1")
	wantEqual[any](t, "body", words["body"], "for the caller")
	wantEqual(t, "hints", strings.Join(f.Troubleshooting, "|"), "the client secret has expired; renew it")
	log := r.log.String()
	if !strings.Contains(log, "AADSTS7000222: expired") || strings.Contains(log, "for the caller") {
		t.Errorf("log: %s (%v)", log, err)
	}
}

// net/http quotes a malformed response in its error, and the response may echo the request.
func TestCanary_MalformedResponseIsNotQuoted(t *testing.T) {
	const canary = "a-long-canary-of-a-token-"
	for name, answer := range map[string]func(line string) string{
		"first line": func(line string) string { return line + "\r\n\r\n" },
		"status":     func(line string) string { return "HTTP/1.1 " + line + "\r\n\r\n" },
		"version":    func(line string) string { return "HTTP/" + line + " 200 OK\r\n\r\n" },
		"length":     func(line string) string { return "HTTP/1.1 200 OK\r\nContent-Length: " + line + "\r\n\r\n" },
		"encoding":   func(line string) string { return "HTTP/1.1 200 OK\r\nTransfer-Encoding: " + line + "\r\n\r\n" },
		"chunk's header": func(line string) string {
			return "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + line + "\r\n"
		},
	} {
		l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
		must(t, err)
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				req, err := http.ReadRequest(bufio.NewReader(c))
				if err == nil {
					io.WriteString(c, answer(strings.TrimPrefix(req.Header.Get("Authorization"), "Bearer ")+" of 1.2.840.99"))
				}
				c.Close()
			}
		}()
		r := newFixtureOn(t, fixtureEnv{tokenPrefix: canary}, respondWith(200), nil)
		r.setUpstream("http://"+l.Addr().String(), TransportConfig{})
		resp, err := r.front.Client().Transport.RoundTrip(r.newRequest(http.MethodGet, "/pacs/studies/1.2.840.99?PatientName=CANARY", nil))
		body := ""
		if err == nil {
			text, _ := io.ReadAll(resp.Body)
			resp.Body.Close()
			body = string(text)
		}
		r.waitForMetric(1, "http_requests_total", "GET", "dicomweb")
		if text := body + r.log.String(); !strings.Contains(text, "NET-002") || strings.Contains(text, "canary") || strings.Contains(r.log.String(), "1.2.840") {
			t.Errorf("%s: %s", name, text)
		}
		l.Close()
	}
}

func TestCanary_ProxyThatRefusesIsNotQuoted(t *testing.T) {
	refusing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err == nil {
			io.WriteString(conn, "HTTP/1.1 407 no "+req.Header.Get("Proxy-Authorization")+" canary\r\nContent-Length: 0\r\n\r\n")
			conn.Close()
		}
	}))
	t.Cleanup(refusing.Close)
	r := newFixture(t, respondWith(200))
	r.setUpstream("https://archive.example/dicom-web/", TransportConfig{Proxy: strings.Replace(refusing.URL, "//", "//user:canary-of-a-password@", 1)})
	_, body := r.get("/pacs/studies")
	f := parseErrorBody(t, body)
	wantEqual(t, "code", f.ErrorCode, "NET-002")
	wantEqual(t, "message", f.Message, "the HTTP proxy responded to CONNECT with status 407")
	wantEqual(t, "hint", strings.Contains(f.Troubleshooting[0], "password"), true)
	if text := body + r.log.String(); strings.Contains(text, "canary") || showsSecret(text, "user:canary-of-a-password") {
		t.Errorf("%s", text)
	}
}

func TestRejection_NamesAFirewallFirstForAnHTMLPage(t *testing.T) {
	const page = "<html><body><h1>403 Forbidden</h1></body></html>"
	for name, c := range map[string]struct {
		archive    http.HandlerFunc
		isFirewall bool
	}{
		"a page":                  {respondWithError(403, "", "text/html", page), true},
		"a page with a BOM":       {respondWithError(403, "", "text/html; charset=utf-8", "\uFEFF\n"+page), true},
		"a page labelled wrongly": {respondWithError(403, "", "text/plain", page), true},
		"a compressed page": {func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Encoding", "br")
			respondWithError(403, "", "text/html", "\x1b\x2f")(w, r)
		}, true},
		"a page with WildFly's title": {respondWithError(403, "", "text/html", "<html><head><title>Error</title></head><body>Forbidden by rule 7</body></html>"), true},
		"JSON labelled as HTML":       {respondWithError(403, "", "text/html", `{"message": "no role"}`), false},
		"XML":                         {respondWithError(403, "", "application/xml", `<?xml version="1.0"?><Error/>`), false},
	} {
		t.Run(name, func(t *testing.T) {
			_, body := newFixture(t, c.archive).get("/pacs/studies")
			f := parseErrorBody(t, body)
			wantEqual(t, "code", f.ErrorCode, "AUTH-002")
			if strings.Contains(f.Troubleshooting[0], "firewall") != c.isFirewall || !strings.Contains(body, "assign the role") {
				t.Errorf("advice %q", f.Troubleshooting)
			}
		})
	}
}

// The page is the default error page of Undertow, the web server in WildFly, on which dcm4chee runs.
func TestRejection_NamesTheRoleFirstForDcm4chee(t *testing.T) {
	const page = "<html><head><title>Error</title></head><body>Forbidden</body></html>"
	for name, text := range map[string]string{"the page": page, "with a line break": page + "\r\n"} {
		t.Run(name, func(t *testing.T) {
			_, body := newFixture(t, respondWithError(403, "", "text/html;charset=UTF-8", text)).get("/pacs/studies")
			f := parseErrorBody(t, body)
			wantEqual(t, "code", f.ErrorCode, "AUTH-002")
			advice := strings.Join(f.Troubleshooting, "; ")
			if !strings.Contains(f.Troubleshooting[0], "role") || !strings.Contains(advice, `"auth"`) || strings.Contains(body, "firewall") {
				t.Errorf("advice %q", f.Troubleshooting)
			}
		})
	}
}

func TestRejection_NamesTheClockIfTheTokenIsNewerThanTheResponse(t *testing.T) {
	issuedAt := time.Now()
	jwtPrefix := "h." + base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"nbf": %d}`, issuedAt.Unix())) + ".s"
	for lag, wantClock := range map[time.Duration]bool{25 * time.Second: true, 2 * time.Second: true, 0: false, -time.Minute: false} {
		t.Run(lag.String(), func(t *testing.T) {
			r := newFixtureOn(t, fixtureEnv{tokenPrefix: jwtPrefix}, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Date", issuedAt.Add(-lag).UTC().Format(http.TimeFormat))
				w.WriteHeader(http.StatusUnauthorized)
			}, nil)
			_, body := r.get("/pacs/studies")
			f := parseErrorBody(t, body)
			wantEqual(t, "code", f.ErrorCode, "AUTH-001")
			if strings.Contains(f.Troubleshooting[0], "clock is behind") != wantClock || !strings.Contains(body, "trusts this identity provider") {
				t.Errorf("advice %q", f.Troubleshooting)
			}
		})
	}
}

// Envoy and Istio send this challenge with status 403 if the token is for another audience.
const (
	envoyChallenge = `Bearer realm="https://pacs.example/dicom-web/studies", error="invalid_token"`
	envoyReason    = "Audiences in Jwt are not allowed"
)

func TestRejection_With403BlamesTheTokenOnlyForInvalidToken(t *testing.T) {
	for name, c := range map[string]struct {
		answer      http.HandlerFunc
		code, cause string
	}{
		"Envoy":                    {respondWithError(403, envoyChallenge, "text/plain", envoyReason), "AUTH-001", causeToken},
		"a body with another code": {respondWithError(403, envoyChallenge, "application/json", `{"error": "Forbidden"}`), "AUTH-001", causeToken},
		"the code in the body":     {respondWithError(403, "", "application/json", invalidTokenBody), "AUTH-001", causeToken},
		"no challenge":             {respondWithError(403, "", "text/plain", "RBAC: access denied"), "AUTH-002", causeRole},
		"a challenge with no code": {respondWithError(403, `Bearer realm="pacs"`, "text/plain", envoyReason), "AUTH-002", causeRole},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t, c.answer)
			_, body := r.do(r.newRequest(http.MethodPost, "/pacs/studies", strings.NewReader("a study")))
			wantEqual(t, "code", parseErrorBody(t, body).ErrorCode, c.code)
			r.waitForMetric(1, "http_requests_total", "POST", "dicomweb")
			status := r.proxy.Record("pacs").Archive
			wantEqual(t, "cause", status.Cause, c.cause)
			wantEqual(t, "the advice names Audience", strings.Contains(status.Advice, "Audience"), c.cause == causeToken)
		})
	}
}

// A 403 is often about one request, so it must not replace a token that the archive has just accepted.
func TestRejection_InvalidTokenDoesNotChangeWhenA403ReplacesTheToken(t *testing.T) {
	for _, challenge := range []string{"", envoyChallenge} {
		for isAcceptedFirst, wantTokens := range map[bool]int{false: 2, true: 1} {
			t.Run(fmt.Sprintf("accepted first: %v, challenge: %v", isAcceptedFirst, challenge != ""), func(t *testing.T) {
				inVirtualTime(t, func(w http.ResponseWriter, req *http.Request) {
					if strings.HasSuffix(req.URL.Path, "/studies") {
						respondWithError(403, challenge, "text/plain", envoyReason)(w, req)
					}
				}, 0, func(t *testing.T, r *proxyFixture) {
					if isAcceptedFirst {
						r.get("/pacs/series")
					}
					r.get("/pacs/studies")
					wantEqual(t, "tokens", r.idp.grantCount(), wantTokens)
				})
			})
		}
	}
}
