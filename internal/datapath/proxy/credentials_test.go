package proxy

import (
	"compress/gzip"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
)

const markedToken = "mark/ed+tok3n-Qz7w-" // The provider appends a number.

func newFixtureWithMarkedToken(t *testing.T, archive http.HandlerFunc) *proxyFixture {
	t.Helper()
	private := func(c *Config, _ *TransportConfig) { c.Private = true }
	return newFixtureOn(t, fixtureEnv{tokenPrefix: markedToken}, archive, []fixtureOption{private})
}

func TestCredentials_AreReplacedInAForwardedError(t *testing.T) {
	const want = `{"error": "bad header Bearer [redacted]"}`
	echo := func(r *http.Request) string { return `{"error": "bad header ` + r.Header.Get("Authorization") + `"}` }
	for name, writeBody := range map[string]http.HandlerFunc{
		"with a length": func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, echo(r)) },
		"escaped": func(w http.ResponseWriter, r *http.Request) {
			io.WriteString(w, strings.ReplaceAll(echo(r), "/", `\/`))
		},
		"as in a URL": func(w http.ResponseWriter, r *http.Request) {
			io.WriteString(w, strings.ReplaceAll(echo(r), markedToken, url.QueryEscape(markedToken)))
		},
		"identity": func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, echo(r)) },
		"in chunks": func(w http.ResponseWriter, r *http.Request) {
			for _, b := range []byte(echo(r)) {
				w.Write([]byte{b})
				http.NewResponseController(w).Flush()
			}
		},
		"gzip": func(w http.ResponseWriter, r *http.Request) {
			compressor := gzip.NewWriter(w)
			io.WriteString(compressor, echo(r))
			compressor.Close()
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixtureWithMarkedToken(t, func(w http.ResponseWriter, req *http.Request) {
				w.Header().Set("Warning", `299 pacs "saw `+req.Header.Get("Authorization")+`"`)
				if name == "gzip" || name == "identity" {
					w.Header().Set("Content-Encoding", name)
				}
				w.WriteHeader(http.StatusBadRequest)
				writeBody(w, req)
			})
			resp, body := r.get("/pacs/studies")
			wantEqual(t, "body", body, want)
			wantEqual(t, "coding", resp.Header.Get("Content-Encoding"), "")
			wantEqual(t, "warning", resp.Header.Get("Warning"), `299 pacs "saw Bearer [redacted]"`)
		})
	}
}

func TestCredentials_IncludeConfiguredKeysAndTheProxyPassword(t *testing.T) {
	basic := base64.StdEncoding.EncodeToString([]byte("user:proxy-password"))
	r := newFixtureWithMarkedToken(t, func(w http.ResponseWriter, req *http.Request) {
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprintf(w, "key %s, flag %s, proxy %s", req.Header.Get("Key"), req.Header.Get("Flag"), basic)
	})
	up := (*r.proxy.upstreams.Load())["pacs"].Upstream
	up.Headers = map[string]string{"Key": "0123456789abcdef", "Flag": "true"}
	up.ProxyUser = url.UserPassword("user", "proxy-password")
	must(t, r.proxy.SetUpstreams([]Upstream{up}))
	_, body := r.get("/pacs/studies")
	wantEqual(t, "body", body, "key [redacted], flag true, proxy [redacted]")
}

func TestCredentials_AreReplacedInATrailer(t *testing.T) {
	r := newFixtureWithMarkedToken(t, func(w http.ResponseWriter, req *http.Request) {
		w.Header().Set("Trailer", "Error")
		w.WriteHeader(http.StatusBadRequest)
		io.WriteString(w, "failed")
		w.Header().Set("Error", req.Header.Get("Authorization"))
	})
	resp, _ := r.get("/pacs/studies")
	wantEqual(t, "trailer", resp.Trailer.Get("Error"), "Bearer [redacted]")
}

func TestCredentials_OtherResponsesPassByteForByte(t *testing.T) {
	for status, body := range map[int]string{
		http.StatusOK:       "Bearer " + markedToken + "1",
		http.StatusConflict: strings.Repeat("a long error\x00\xff", maxErrorBodyBytes),
	} {
		r := newFixtureWithMarkedToken(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			io.WriteString(w, body)
		})
		if _, got := r.get("/pacs/studies"); got != body {
			t.Errorf("the response with status %d has changed", status)
		}
	}
}

func TestCredentials_AreNotStoredWithAFailure(t *testing.T) {
	for _, status := range []int{202, 400, 401, 403, 409, 500} {
		r := newFixtureWithMarkedToken(t, func(w http.ResponseWriter, req *http.Request) {
			w.WriteHeader(status)
			io.WriteString(w, "wrong header "+req.Header.Get("Authorization")+", saw tok3nA and tok3nB")
		})
		up := (*r.proxy.upstreams.Load())["pacs"].Upstream
		up.Headers = map[string]string{"Key": "tok3nA"}
		up.ProxyUser = url.UserPassword("user", "tok3nB")
		must(t, r.proxy.SetUpstreams([]Upstream{up}))
		r.do(r.newRequest(http.MethodPost, "/pacs/studies", strings.NewReader("a study")))
		eventually(t, func() error { // A response arrives before it is recorded.
			if r.proxy.Record("pacs").LastFailure == nil {
				return errors.New("no failure is recorded")
			}
			return nil
		})
		if text := r.proxy.Record("pacs").LastFailure.ArchiveText; !strings.HasPrefix(text, "wrong header") || strings.Contains(text, "tok3n") {
			t.Errorf("status %d: %q", status, text)
		}
	}
}
