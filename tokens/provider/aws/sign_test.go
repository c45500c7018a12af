package aws

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/testenv"
)

// requestRecorder is a handler that records the last request as it arrived.
type requestRecorder struct {
	mu   sync.Mutex
	last *http.Request
	uri  string
}

func (rr *requestRecorder) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	rr.mu.Lock()
	defer rr.mu.Unlock()
	rr.last, rr.uri = r, r.RequestURI
}

// lastRequest returns the last request, and its URI as it was sent.
func (rr *requestRecorder) lastRequest() (*http.Request, string) {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	return rr.last, rr.uri
}

var testSession = awsSession{accessKey: "ASIAEXAMPLE", secret: "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY", token: "FwoGZXIvYXdzE//+abc=="}

// signingCases are requests that signers and servers are known to interpret differently.
var signingCases = []struct{ method, path, body string }{
	{"GET", "/studies", ""},
	{"GET", "/studies/", ""},
	{"GET", "/studies?PatientID=123", ""},
	{"GET", "/studies?includefield=00080020%2C00080030", ""},
	{"GET", "/studies?includefield=00080020,00080030", ""},
	{"GET", "/studies?PatientName=DOE%5EJOHN", ""},
	{"GET", "/studies?PatientName=DOE^JOHN*", ""},
	{"GET", "/studies?PatientName=M%C3%BCller%5EJ%C3%B6rg", ""},
	{"GET", "/studies?PatientName=%E5%B1%B1%E7%94%B0%5E%E5%A4%AA%E9%83%8E", ""},
	{"GET", "/studies?PatientName=A%20B", ""},
	{"GET", "/studies?PatientName=A+B", ""},
	{"GET", "/studies?PatientName=A%2BB", ""},
	{"GET", "/studies?includefield=b&includefield=a&includefield=B", ""},
	{"GET", "/studies?limit=10&Offset=5&00100020=7", ""},
	{"GET", "/studies?a-b=1&a=2&a.b=3&a~=4", ""},
	{"GET", "/studies?fuzzymatching", ""},
	{"GET", "/studies?fuzzymatching=&limit=1", ""},
	{"GET", "/studies?&&limit=1&", ""},
	{"GET", "/studies?", ""},
	{"GET", "/studies?a=b=c", ""},
	{"GET", "/studies?a=1;b=2", ""},
	{"GET", "/studies?q=100%", ""},
	{"GET", "/studies?q=%25%32%43", ""},
	{"GET", "/studies?q='(x)!*'", ""},
	{"GET", "/studies?url=http://a/b?c", ""},
	{"GET", "//studies//1.2.3/series", ""},
	{"GET", "/studies/1.2.3/series/4.5/metadata", ""},
	{"GET", "/studies/1.2.3/series/4.5/instances/6/frames/1%2C2", ""},
	{"GET", "/studies/1.2.3/series/4.5/instances/6/frames/1,2", ""},
	{"GET", "/a%20b/M%C3%BCller/%7Etilde/~/x:y@z", ""},
	{"GET", "/a%2Fb", ""},
	{"GET", "/a/./b/../c", ""},
	{"HEAD", "/studies", ""},
	{"DELETE", "/studies/1.2.3", ""},
	{"POST", "/studies", "--b\r\n\r\nDICM\r\n--b--"},
	{"POST", "/studies/1.2.3", strings.Repeat("x", 300<<10)},
	{"POST", "/studies", ""},
	{"PUT", "/studies?x=%2c", "lower-case hexadecimal"},
}

// sendSigningCases sends each case, first with a known length and then as a stream, and calls check
// with the request that the server received.
func sendSigningCases(t *testing.T, check func(name string, got *http.Request, uri string)) (count int) {
	t.Helper()
	server := &requestRecorder{}
	s := httptest.NewTLSServer(server)
	defer s.Close()
	transport, err := NewTransport(TransportConfig{Region: "eu-west-1", Base: s.Client().Transport})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range signingCases {
		for _, isStream := range []bool{false, true} {
			if isStream && c.body == "" {
				continue
			}
			var body io.Reader = strings.NewReader(c.body)
			if isStream {
				body = io.MultiReader(body)
			}
			req, err := http.NewRequestWithContext(t.Context(), c.method, s.URL+"/", body)
			if err != nil {
				t.Fatal(err)
			}
			path, query, _ := strings.Cut(c.path, "?")
			req.URL.RawQuery, req.URL.RawPath = query, path
			if req.URL.Path, err = url.PathUnescape(path); err != nil {
				t.Fatal(err)
			}
			req.Header.Set("Authorization", Scheme+" "+testSession.packAsToken().Reveal())
			req.Header.Set("Accept", "application/dicom+json")
			if c.body != "" {
				req.Header.Set("Content-Type", `multipart/related;  type="application/dicom"; boundary=b`)
			}
			resp, err := transport.RoundTrip(req)
			if err != nil {
				t.Fatalf("%s %s: %v", c.method, c.path, err)
			}
			resp.Body.Close()
			got, uri := server.lastRequest()
			if got.ContentLength < 0 {
				t.Errorf("%s %s: sent without Content-Length", c.method, c.path)
			}
			check(fmt.Sprintf("%s %s stream=%v", c.method, c.path, isStream), got, uri)
			count++
		}
	}
	return count
}

func TestSign_AsBotocoreDoes(t *testing.T) {
	testenv.SkipOnWindows(t, "needs python3-botocore, which Wine does not have")
	testenv.RequireFullRun(t, testenv.InstalledPrograms)
	const python = "/usr/bin/python3" // Debian's Python, which has the botocore package
	if exec.CommandContext(t.Context(), python, "-c", "import botocore").Run() != nil {
		testenv.SkipOrFail(t, "python3-botocore is not installed: make deps does it")
	}
	cmd := exec.CommandContext(t.Context(), python, "testdata/botocore_sign.py")
	in, _ := cmd.StdinPipe()
	out, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	answers := bufio.NewReader(out)
	n := sendSigningCases(t, func(name string, r *http.Request, uri string) {
		headers := map[string]string{"host": r.Host}
		for h, v := range r.Header {
			if h = strings.ToLower(h); h == "content-type" || strings.HasPrefix(h, "x-amz-") {
				headers[h] = v[0]
			}
		}
		if _, ok := headers["x-amz-content-sha256"]; !ok && r.ContentLength > 0 {
			t.Errorf("%s: the request has no payload hash header", name)
		}
		json.NewEncoder(in).Encode(map[string]any{
			"method": r.Method, "url": "https://" + r.Host + uri, "headers": headers,
			"key": testSession.accessKey, "secret": testSession.secret, "token": testSession.token, "region": "eu-west-1",
		})
		want, err := answers.ReadString('\n')
		if got := r.Header.Get("Authorization"); err != nil || got != strings.TrimSpace(want) {
			t.Errorf("%s\n got %s\nwant %s (%v)", name, got, want, err)
		}
	})
	in.Close()
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
	t.Logf("%d requests signed alike", n)
}

// TestSign_AsCurlDoes compares each signature with curl's for the same request. curl 7.88 does not
// escape the path a second time, so it gets the escaped path if that makes a difference.
func TestSign_AsCurlDoes(t *testing.T) {
	testenv.RequireCommand(t, "curl")
	curl, err := exec.LookPath("curl")
	if err != nil || exec.CommandContext(t.Context(), curl, "--aws-sigv4", "a", "--version").Run() != nil {
		testenv.SkipOrFail(t, "no curl that signs: make deps installs it")
	}
	server := &requestRecorder{}
	s := httptest.NewTLSServer(server)
	defer s.Close()
	signedByCurl := func(r *http.Request, uri string) *http.Request {
		args := []string{
			"-sk", "--path-as-is", "-g", "-X", r.Method, "--aws-sigv4", "aws:amz:eu-west-1:medical-imaging",
			"--user", testSession.accessKey + ":" + testSession.secret, "-H", "x-amz-security-token: " + testSession.token, s.URL + uri,
		}
		if r.Method == http.MethodHead {
			args = append(args, "-I")
		}
		for _, h := range []string{"Content-Type", "X-Amz-Content-Sha256"} {
			if v := r.Header.Get(h); v != "" {
				args = append(args, "-H", strings.ToLower(h)+": "+strings.Join(strings.Fields(v), " "))
			}
		}
		if err := exec.CommandContext(t.Context(), curl, args...).Run(); err != nil {
			t.Fatalf("curl %s: %v", uri, err)
		}
		got, _ := server.lastRequest()
		return got
	}
	// signLikeCurl signs the request with this package, for the time and the host that curl used.
	signLikeCurl := func(r, theirs *http.Request, uri string) string {
		u, _ := url.Parse("https://" + theirs.Host + uri)
		ours := &http.Request{Method: r.Method, URL: u, Host: theirs.Host, Header: theirs.Header.Clone()}
		at, _ := time.Parse(amzTimeLayout, theirs.Header.Get("X-Amz-Date"))
		signRequest(ours, testSession, "eu-west-1", cmp.Or(r.Header.Get("X-Amz-Content-Sha256"), emptyHash), at)
		return ours.Header.Get("Authorization")
	}
	n := sendSigningCases(t, func(name string, r *http.Request, uri string) {
		theirs := signedByCurl(r, uri)
		if path, query, _ := strings.Cut(uri, "?"); strings.Contains(path, "%") && signLikeCurl(r, theirs, uri) != theirs.Header.Get("Authorization") {
			theirs = signedByCurl(r, strings.TrimSuffix(percentEncode(path, "/")+"?"+query, "?"))
		}
		if got, want := signLikeCurl(r, theirs, uri), theirs.Header.Get("Authorization"); got != want {
			t.Errorf("%s\n got %s\nwant %s", name, got, want)
		}
	})
	t.Logf("%d requests signed alike", n)
}
