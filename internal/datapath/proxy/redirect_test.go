package proxy

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

func redirectTo(status int, target string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/moved") {
			io.WriteString(w, r.Method+" "+r.URL.RawQuery+" "+r.Header.Get("Authorization"))
			return
		}
		w.Header().Set("Location", target)
		w.WriteHeader(status)
	}
}

func TestRedirect_SameOriginIsFollowedHere(t *testing.T) {
	for code, method := range map[int]string{301: "DELETE", 302: "DELETE", 303: "GET", 307: "DELETE", 308: "DELETE"} {
		r := newFixture(t, redirectTo(code, "/dicom-web/elsewhere/moved?x=1"))
		resp, body := r.do(r.newRequest(http.MethodDelete, "/pacs/studies", nil))
		wantEqual(t, "status", resp.StatusCode, 200)
		wantEqual(t, "what arrived", body, method+" x=1 Bearer token-1")
	}
}

func TestRedirect_NeverTakesTheTokenToAnotherOrigin(t *testing.T) {
	var visits atomic.Int32
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { visits.Add(1) }))
	defer other.Close()
	for _, target := range []string{
		other.URL + "/dicom-web/moved", // Only its origin is wrong.
		other.URL + "/moved", strings.Replace(other.URL, "http:", "https:", 1), "//" + strings.TrimPrefix(other.URL, "http://") + "/moved",
	} {
		for _, status := range []int{http.StatusFound, http.StatusMultipleChoices} {
			r := newFixture(t, redirectTo(status, target))
			resp, body := r.get("/pacs/studies")
			wantEqual(t, "status", resp.StatusCode, http.StatusBadGateway)
			wantEqual(t, "location", resp.Header.Get("Location"), "")
			wantEqual[any](t, "true status", parseErrorBody(t, body).Details["remote_status"], float64(status))
		}
	}
	wantEqual(t, "visits at the other origin", visits.Load(), 0)
}

func TestRedirect_NeverTakesTheTokenOutOfTheBasePath(t *testing.T) {
	var stray atomic.Int32
	for _, target := range []string{
		"/other-tenant/dicom-web/studies", // This one looks like a service that has moved.
		"/elsewhere/moved", "/", "/dicom-web", "/dicom-webs/moved", "/dicom-web/../admin/moved", "../../admin/moved",
		"/dicom-web/%2e%2e/moved", "/dicom-web/..%2fmoved", "/dicom-web/..;/moved", "/dicom-web/..%3f/moved", "/dicom-web/%252e%252e/moved", "//dicom-web/moved", "/DICOM-WEB/moved", "/dicom%2dweb/../moved",
	} {
		r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
			if req.URL.Path != "/dicom-web/studies" {
				stray.Add(1)
				return
			}
			w.Header()["Location"] = []string{target}
			w.WriteHeader(http.StatusFound)
		})
		resp, _ := r.get("/pacs/studies")
		wantEqual(t, target, resp.StatusCode, http.StatusBadGateway)
	}
	wantEqual(t, "requests with the token beside the base path", stray.Load(), 0)
}

func TestRedirect_UnfollowableRedirectsBecome502(t *testing.T) {
	for _, code := range []int{301, 302, 303} {
		r := newFixture(t, redirectTo(code, "/dicom-web/moved"))
		resp, _ := r.do(r.newRequest(http.MethodPost, "/pacs/studies", strings.NewReader("x")))
		wantEqual(t, "upload", resp.StatusCode, http.StatusBadGateway)
	}

	var hops atomic.Int32
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		hops.Add(1)
		w.Header().Set("Location", req.URL.Path)
		w.WriteHeader(302)
	})
	resp, _ := r.get("/pacs/studies")
	wantEqual(t, "loop", resp.StatusCode, http.StatusBadGateway)
	wantEqual(t, "hops", hops.Load(), maxRedirects+1)

	for _, code := range []int{300, 305, 306, 302} {
		r = newFixture(t, respondWith(code))
		resp, _ = r.get("/pacs/studies")
		wantEqual(t, "no location", resp.StatusCode, http.StatusBadGateway)
	}
	r = newFixture(t, respondWith(http.StatusNotModified))
	resp, _ = r.get("/pacs/studies")
	wantEqual(t, "not modified", resp.StatusCode, http.StatusNotModified)
}

func TestRedirect_BufferedUploadFollowsA307(t *testing.T) {
	for _, code := range []int{307, 308} {
		r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
			if strings.HasSuffix(req.URL.Path, "/studies") {
				w.Header().Set("Location", "/dicom-web/moved/")
				w.WriteHeader(code)
				return
			}
			acceptOnlyToken("token-2", 1<<20, echoSizeAndChecksum)(w, req) // The redirect's target also rejects the first token.
		})
		const n = 1<<20 + 17
		body := newPatternReader(n)
		resp, got := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(body)))
		wantEqual(t, "status", resp.StatusCode, 200)
		wantEqual(t, "size and sum", got, fmt.Sprintf("%d %x", n, body.sum.Sum32()))
	}
}

func TestRedirect_UnbufferedUploadDoesNotFollow(t *testing.T) {
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		io.Copy(io.Discard, req.Body)
		w.Header().Set("Location", "/dicom-web/moved/")
		w.WriteHeader(308)
	})
	resp, body := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(12<<20))))
	wantEqual(t, "status", resp.StatusCode, http.StatusBadGateway)
	if f := parseErrorBody(t, body); !strings.Contains(f.Message, "too large to be sent twice") {
		t.Errorf("message: %s", f.Message)
	}
}

// The operator must learn the archive's new address, but the log must not reveal which patient was
// requested.
func TestRedirect_ErrorNamesTheTarget(t *testing.T) {
	for name, c := range map[string]struct {
		target, phrase, hint string
	}{
		"out of the base":     {"/v2/dicom-web/studies/1.2.3", "leads to http://", "/v2/dicom-web/"},
		"another page there":  {"/signin?state=opaque", "login page", "set Url"},
		"another scheme":      {"https://127.0.0.1/dicom-web/studies/1.2.3", "leads to https://127.0.0.1", "set Url to https://127.0.0.1/dicom-web/"},
		"a login page's host": {"https://login.example/start?rd=/dicom-web/studies/1.2.3", "https://login.example", "login proxy"},
		"a server that moved": {"https://new.example/dicom-web/studies/1.2.3", "https://new.example", "set Url to https://new.example/dicom-web/"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t, redirectTo(302, c.target))
			_, body := r.get("/pacs/studies/1.2.3?PatientID=4711-canary")
			f := parseErrorBody(t, body)
			if !strings.Contains(f.Message, c.phrase) || !strings.Contains(strings.Join(f.Troubleshooting, " "), c.hint) {
				t.Errorf("says %q, hints %q", f.Message, f.Troubleshooting)
			}
			to, _, _ := strings.Cut(c.target, "?")
			if target, _ := f.Details["redirect_target"].(string); !strings.HasSuffix(target, to) {
				t.Errorf("target %q, want %s without its query", target, to)
			}
			if log := r.log.String(); strings.Contains(log, "1.2.3") || strings.Contains(log, "canary") || !strings.Contains(log, c.phrase) {
				t.Errorf("log: %s", log)
			} else if !strings.Contains(c.hint, "/") && !strings.Contains(log, c.hint) {
				t.Errorf("log without a hint: %s", log)
			}
		})
	}
}

func TestRedirect_401AtTheTargetIsReplayedFromTheStart(t *testing.T) {
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		if strings.HasSuffix(req.URL.Path, "/studies") {
			http.Redirect(w, req, "/dicom-web/moved", http.StatusFound)
			return
		}
		acceptOnlyToken("token-2", 0, respondWith(204))(w, req)
	})
	resp, _ := r.get("/pacs/studies")
	wantEqual(t, "status", resp.StatusCode, 204)
}
