package proxy

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/testkit/memnet"
)

func TestProbe_QueriesANonexistentStudy(t *testing.T) {
	var received *http.Request
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		received = req.Clone(context.Background())
		w.Header().Set("Content-Type", "application/dicom+json")
		io.WriteString(w, `["canary patient"]`)
	})
	got := r.proxy.Probe(t.Context(), "pacs")
	if !got.Accepted || got.HTTPStatus != 200 || got.Message != "" {
		t.Errorf("%+v", got)
	}
	wantEqual(t, "request", received.Method+" "+received.RequestURI, "GET /dicom-web/studies?StudyInstanceUID=2.25.0&limit=1")
	wantEqual(t, "token", received.Header.Get("Authorization"), "Bearer token-1")
	wantEqual(t, "state", r.proxy.Record("pacs").Archive.State, transfers.ArchiveOK)
	text, err := json.Marshal(got)
	must(t, err)
	if strings.Contains(string(text), "canary") {
		t.Errorf("shows what the archive answered: %s", text)
	}
}

func TestProbe_ExplainsFailures(t *testing.T) {
	for name, c := range map[string]struct {
		answer   http.HandlerFunc
		accepted bool
		status   int
		phrase   string
	}{
		"401": {respondWithError(401, `Bearer error_description="wrong audience"`, "text/plain", "the body"), false, 502, "wrong audience"},
		"403": {respondWithError(403, "", "text/plain", ""), false, 502, "403"},
		"404": {respondWith(404), false, 502, "nothing at this URL"},
		"400": {respondWithError(400, "", "text/html", "<title>400 Request Header Or Cookie Too Large</title>"), false, 502, "request header"},
		"406": {respondWith(406), true, 200, "did not reject"},
		"503": {respondWith(503), false, 502, "not a problem with the token"},
	} {
		r := newFixture(t, c.answer)
		got := r.proxy.Probe(t.Context(), "pacs")
		wantEqual(t, name+": accepted", got.Accepted, c.accepted)
		if !got.Accepted {
			wantEqual(t, name+": our status", got.Status, c.status)
		}
		if !strings.Contains(got.Message, c.phrase) {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestProbe_QuotesTheArchiveIfTheURLMayBeWrong(t *testing.T) {
	const reason = "there is no store named radiolgy"
	bodies := map[string]string{
		"text/plain":       reason,
		"application/json": `{"errorMessage": "` + reason + `"}`,
		"text/html":        "<html><p>" + reason + "</p></html>",
	}
	for status, isQuoted := range map[int]bool{400: true, 404: true, 410: true, 406: false, 431: false, 500: false} {
		for contentType, body := range bodies {
			got := newFixture(t, respondWithError(status, "", contentType, body)).proxy.Probe(t.Context(), "pacs")
			if strings.HasSuffix(got.Message, ": "+reason) != isQuoted || (got.RemoteError != nil) != isQuoted {
				t.Errorf("%d with %s: %+v", status, contentType, got)
			}
		}
	}
}

func TestProbe_QuotesALongPageAsOneShortLineWithoutTheToken(t *testing.T) {
	for name, rest := range map[string]string{
		"text":        "<p>" + strings.Repeat("Please try another address. ", 4000) + "</p>",
		"style sheet": "<style>" + strings.Repeat("p { color: red }\n", 4000) + "</style>",
		"picture":     `<svg><path d="` + strings.Repeat("M 1 L 2 ", 4000) + `"/></svg>`,
	} {
		r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
			w.Header().Set("Content-Type", "text/html")
			w.WriteHeader(http.StatusNotFound)
			io.WriteString(w, "<html><h1>No such\a\x00\x1b\u202e store</h1>\r\n<p>You sent "+req.Header.Get("Authorization")+"</p>"+rest)
		})
		_, quote, _ := strings.Cut(r.proxy.Probe(t.Context(), "pacs").Message, "(Not Found): ")
		isShortPlainText := len([]rune(quote)) <= 300 && !strings.ContainsAny(quote, "<>{}\n")
		if !isShortPlainText || !strings.HasPrefix(quote, "No such store; You sent Bearer [redacted]") {
			t.Errorf("a page with a long %s is quoted as %q", name, quote)
		}
	}
}

func TestProbe_QuotesThePlainTextOfARejectionOnlyToTheCaller(t *testing.T) {
	for name, c := range map[string]struct {
		status    int
		challenge string
	}{
		"403 with invalid_token":  {403, envoyChallenge},
		"401 with invalid_token":  {401, envoyChallenge},
		"400 with invalid_token":  {400, envoyChallenge},
		"403 without a challenge": {403, ""},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
				respondWithError(c.status, c.challenge, "text/plain", envoyReason+"\x1b\nfor 1.2.3.4.5 with "+req.Header.Get("Authorization"))(w, req)
			})
			for _, got := range []ProbeResult{r.proxy.ProbeQuietly(t.Context(), "pacs"), r.proxy.Probe(t.Context(), "pacs")} {
				if !strings.HasSuffix(got.Message, " for (UID) with Bearer [redacted]") || !strings.Contains(got.Message, envoyReason) || strings.Contains(got.Message, "\x1b") {
					t.Errorf("the message is %q", got.Message)
				}
				status, err := json.Marshal(r.proxy.Record("pacs").Archive)
				must(t, err)
				if public := r.log.String() + string(status) + got.Failure.Error() + got.Failure.Remedy().Advice; strings.Contains(public, envoyReason) {
					t.Errorf("others are told: %s", public)
				}
			}
		})
	}
}

func TestProbe_PlainTextReplacesNoBetterExplanation(t *testing.T) {
	for want, answer := range map[string]http.HandlerFunc{
		"invalid_token: wrong issuer": respondWithError(403, envoyChallenge+`, error_description="wrong issuer"`, "text/plain", "Access denied"),
		`scope="dicom.read"`:          respondWithError(403, `Bearer error="insufficient_scope", scope="dicom.read"`, "text/plain", "Access denied"),
		"the token is not sent there": func(w http.ResponseWriter, req *http.Request) {
			w.Header().Set("Location", "https://login.example/")
			respondWithError(302, "", "text/plain", "Redirecting to https://login.example/?state=canary")(w, req)
		},
	} {
		if got := newFixture(t, answer).proxy.Probe(t.Context(), "pacs").Message; !strings.HasSuffix(got, want) {
			t.Errorf("the message is %q, want the ending %q", got, want)
		}
	}
}

func TestProbe_TimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		env := fixtureEnv{host: memnet.New(1).Host("10.0.0.1")}
		r := newFixtureOn(t, env, func(_ http.ResponseWriter, req *http.Request) { <-req.Context().Done() }, nil)
		began := time.Now()
		got := r.proxy.Probe(t.Context(), "pacs")
		wantEqual(t, "took", time.Since(began), probeTimeout)
		wantEqual(t, "code", got.ErrorCode, "NET-001")
		wantEqual(t, "our status", got.Status, 504)
	})
}
