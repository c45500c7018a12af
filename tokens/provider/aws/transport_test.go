package aws_test

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/datapath/proxy"
	"orthanc-oauth/internal/testkit/awstest"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider/aws"
)

// signingFixture is an HTTP client that signs its requests to a fake archive, with sessions from a
// fake AWS.
type signingFixture struct {
	*http.Client
	t         *testing.T
	cloud     *awstest.Cloud
	archive   *awstest.Archive
	transport *aws.Transport
	store     backend.Backend
	source    *tokens.Source
	server    *httptest.Server
	spool     string
}

func newSigningFixture(t *testing.T, configure func(*awstest.Archive)) *signingFixture {
	cloud, configs := platformConfigs(t)
	fixture := &signingFixture{t: t, cloud: cloud, archive: &awstest.Archive{Cloud: cloud}, spool: t.TempDir()}
	if configure != nil {
		configure(fixture.archive)
	}
	fixture.server = httptest.NewTLSServer(fixture.archive)
	t.Cleanup(fixture.server.Close)
	clock := backend.NewClock(nil)
	fixture.store = backend.NewMemory(clock)
	t.Cleanup(func() { fixture.store.Close(t.Context()) })
	var err error
	fixture.transport, err = aws.NewTransport(aws.TransportConfig{Region: "eu-west-1", Base: fixture.server.Client().Transport, SpoolDir: fixture.spool, SpoolBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	fixture.source = fixture.addInstance(newSource(t, configs["STS"]))
	fixture.Client = &http.Client{Transport: fixture.source.Transport(fixture.transport)}
	return fixture
}

// addInstance returns the token source of another instance with the same credential and backend.
func (f *signingFixture) addInstance(sessions tokens.Provider) *tokens.Source {
	manager, err := tokens.New(tokens.Config{Backend: f.store})
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { manager.Close(f.t.Context()) })
	source, err := manager.Set(tokens.SourceConfig{
		Name: "archive", URL: f.server.URL, Provider: sessions,
		Credential: tokens.Credential{TokenEndpoint: "aws", ClientID: role, Grant: "aws", Root: make([]byte, 32)},
	})
	if err != nil {
		f.t.Fatal(err)
	}
	return source
}

const datastore = "/datastore/0123456789abcdef0123456789abcdef"

// sendRequest returns the status and the body of the response.
func (f *signingFixture) sendRequest(method, path string, body io.Reader) (int, string) {
	f.t.Helper()
	req, err := http.NewRequestWithContext(f.t.Context(), method, f.server.URL+datastore+path, body)
	if err != nil {
		f.t.Fatal(err)
	}
	resp, err := f.Do(req)
	if err != nil {
		f.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text)
}

// failUpload sends an upload that must fail without a response, and returns the error.
func (f *signingFixture) failUpload(body io.Reader) error {
	f.t.Helper()
	req, err := http.NewRequestWithContext(f.t.Context(), http.MethodPost, f.server.URL+datastore+"/studies", body)
	if err != nil {
		f.t.Fatal(err)
	}
	resp, err := f.Do(req)
	if err == nil {
		resp.Body.Close()
		f.t.Fatalf("the upload got the response %s", resp.Status)
	}
	return err
}

func unknownLengthBody(size int) io.Reader {
	return io.MultiReader(bytes.NewReader(make([]byte, size)))
}

func TestTransport_SearchesAndStores(t *testing.T) {
	fixture := newSigningFixture(t, nil)
	if status, body := fixture.sendRequest("GET", "/studies?PatientName=M%C3%BCller,A+B&includefield=a%2Cb", nil); status != 200 {
		t.Fatalf("search: %d %s", status, body)
	}
	if got := fixture.transport.Payload(); got != "unsigned (assumed)" {
		t.Errorf("before an upload: %q", got)
	}
	for _, size := range []int{300 << 10, 0, 500 << 10} { // of unknown length, as Orthanc sends them
		if status, body := fixture.sendRequest("POST", "/studies", unknownLengthBody(size)); status != 200 {
			t.Errorf("upload of %d: %d %s", size, status, body)
		}
	}
	if status, body := fixture.sendRequest("POST", "/studies", bytes.NewReader(make([]byte, 3<<20))); status != 200 { // larger than the spool
		t.Errorf("upload of known length: %d %s", status, body)
	}
	if sizes, payload := fixture.archive.Uploads(); len(sizes) != 4 || sizes[3] != 3<<20 || payload != "UNSIGNED-PAYLOAD" {
		t.Errorf("stored %v, signed %q", sizes, payload)
	}
	if got := fixture.transport.Payload(); got != "unsigned" {
		t.Errorf("after an upload: %q", got)
	}
	if left, _ := os.ReadDir(fixture.spool); len(left) != 0 {
		t.Errorf("left on disk: %v", left)
	}
	if calls := fixture.cloud.Calls(); len(calls) != 1 {
		t.Errorf("sessions asked for: %v", calls)
	}
}

func TestTransport_SignsTheHashIfTheServiceRequiresIt(t *testing.T) {
	fixture := newSigningFixture(t, func(a *awstest.Archive) { a.DemandHash = true })
	for range 2 {
		if status, body := fixture.sendRequest("POST", "/studies", unknownLengthBody(200<<10)); status != 200 {
			t.Fatalf("%d %s", status, body)
		}
	}
	if sizes, payload := fixture.archive.Uploads(); len(sizes) != 2 || len(payload) != 64 || fixture.transport.Payload() != "hash" {
		t.Errorf("stored %v, signed %q, says %q", sizes, payload, fixture.transport.Payload())
	}
	if err := fixture.failUpload(unknownLengthBody(2 << 20)); !errors.Is(err, aws.ErrSpoolFull) || !strings.Contains(err.Error(), fixture.spool) {
		t.Errorf("upload above the spool limit: %v", err)
	}
	if status, body := fixture.sendRequest("POST", "/studies", unknownLengthBody(900<<10)); status != 200 {
		t.Errorf("the spool space was not released: %d %s", status, body)
	}
}

func TestTransport_NamesAFolderThatCannotBeWritten(t *testing.T) {
	fixture := newSigningFixture(t, nil)
	if dir, err := fixture.transport.CheckSpool(); dir != fixture.spool || err != nil {
		t.Errorf("the check of a usable folder: %q, %v", dir, err)
	}
	if err := os.Remove(fixture.spool); err != nil { // This also shows that the check has left no file.
		t.Fatal(err)
	}
	_, checkErr := fixture.transport.CheckSpool()
	for _, err := range []error{checkErr, fixture.failUpload(unknownLengthBody(10))} {
		if spoolErr, ok := errors.AsType[*aws.SpoolError](err); !ok || spoolErr.Dir != fixture.spool || !errors.Is(err, os.ErrNotExist) {
			t.Errorf("got %v", err)
		}
	}
}

func TestTransport_AnUnreadableSourceIsNoFaultOfTheSpool(t *testing.T) {
	unreadable := &os.PathError{Op: "read", Path: "study", Err: os.ErrPermission}
	err := newSigningFixture(t, nil).failUpload(iotest.ErrReader(unreadable))
	if _, blamesSpool := errors.AsType[*aws.SpoolError](err); blamesSpool || !errors.Is(err, unreadable) {
		t.Error(err)
	}
}

// scriptedResponse is a response of a scriptedService. AWS documents no response to an unsigned
// payload, so the tests assume several.
type scriptedResponse struct {
	status    int
	errorType string
	ahead     time.Duration // how far the service's clock is ahead
	meanwhile func()        // runs while the request is in flight
}

var (
	stored       = scriptedResponse{status: 200}
	invalid      = scriptedResponse{status: 400, errorType: "ValidationException"}
	denied       = scriptedResponse{status: 403, errorType: "AccessDeniedException"}
	badSignature = scriptedResponse{status: 403, errorType: "InvalidSignatureException"}
)

func (r scriptedResponse) withClockAhead(ahead time.Duration) scriptedResponse {
	r.ahead = ahead
	return r
}

// scriptedService is the base of a Transport. It returns the responses of a script in turn.
type scriptedService struct {
	t         *testing.T
	transport *aws.Transport
	session   string
	script    []scriptedResponse
	payloads  []string // how the body of each request was signed: "unsigned", "hash" or "none"
}

const scriptedUpload = "DICM"

func newScriptedService(t *testing.T, script ...scriptedResponse) *scriptedService {
	t.Helper()
	session, err := newSigningFixture(t, nil).source.Token(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	s := &scriptedService{t: t, session: session.Header(), script: script}
	s.transport, err = aws.NewTransport(aws.TransportConfig{Region: "eu-west-1", Base: s, SpoolDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *scriptedService) RoundTrip(req *http.Request) (*http.Response, error) {
	payload := "hash"
	switch req.Header.Get("X-Amz-Content-Sha256") {
	case "":
		payload = "none"
	case "UNSIGNED-PAYLOAD":
		payload = "unsigned"
	}
	s.payloads = append(s.payloads, payload)
	if len(s.payloads) > len(s.script) {
		s.t.Fatalf("too many requests: %v", s.payloads)
	}
	if payload != "none" {
		if body, err := io.ReadAll(req.Body); string(body) != scriptedUpload {
			s.t.Errorf("request %d has the body %q: %v", len(s.payloads), body, err)
		}
	}
	next := s.script[len(s.payloads)-1]
	if next.meanwhile != nil {
		next.meanwhile()
	}
	return &http.Response{
		StatusCode: next.status,
		Header:     http.Header{"Date": {time.Now().Add(next.ahead).UTC().Format(http.TimeFormat)}},
		Body:       io.NopCloser(strings.NewReader(`{"__type": "` + next.errorType + `"}`)),
	}, nil
}

// send returns the status and the body of the response. Only a POST has a body. Its length is
// unknown, as with Orthanc, so it is always buffered and could always be repeated.
func (s *scriptedService) send(method string) (int, string) {
	s.t.Helper()
	var body io.Reader
	if method == http.MethodPost {
		body = io.MultiReader(strings.NewReader(scriptedUpload))
	}
	req, err := http.NewRequestWithContext(s.t.Context(), method, "https://archive.invalid"+datastore+"/studies", body)
	if err != nil {
		s.t.Fatal(err)
	}
	req.Header.Set("Authorization", s.session)
	resp, err := s.transport.RoundTrip(req)
	if err != nil {
		s.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text)
}

// expect checks how the requests were signed, and what the Transport has concluded.
func (s *scriptedService) expect(payloads, mode string) {
	s.t.Helper()
	if !slices.Equal(s.payloads, strings.Fields(payloads)) {
		s.t.Errorf("the service got %v, want [%s]", s.payloads, payloads)
	}
	if got := s.transport.Payload(); got != mode {
		s.t.Errorf("the mode is %q, want %q", got, mode)
	}
}

func TestTransport_RepeatsAnUploadOnlyIfThatMayHelp(t *testing.T) {
	const (
		untested = "unsigned (assumed)"
		tooFar   = 10 * time.Minute // A signature is valid for five minutes.
	)
	type script = []scriptedResponse
	for name, c := range map[string]struct {
		methods        string // the caller's requests; one POST if empty
		script         script
		payloads, mode string
		status         int // what the caller gets last, if not the status that ends the script
	}{
		"first upload, 400":                   {script: script{invalid, stored}, payloads: "unsigned hash", mode: untested},
		"first upload, 403":                   {script: script{denied, stored}, payloads: "unsigned hash", mode: untested},
		"first upload, 400 without a type":    {script: script{{status: 400}, stored}, payloads: "unsigned hash", mode: untested},
		"first upload, refused with its hash": {script: script{invalid, denied}, payloads: "unsigned hash", mode: untested},
		"first upload, 404":                   {script: script{{status: 404}}, payloads: "unsigned", mode: untested},
		"first upload, 409":                   {script: script{{status: 409}}, payloads: "unsigned", mode: untested},
		"first upload, 429":                   {script: script{{status: 429}}, payloads: "unsigned", mode: untested},
		"first upload, 500":                   {script: script{{status: 500}}, payloads: "unsigned", mode: untested},
		"first upload, 503":                   {script: script{{status: 503}}, payloads: "unsigned", mode: untested},
		"first upload, expired session": {
			script: script{{status: 403, errorType: "ExpiredTokenException"}}, payloads: "unsigned", mode: untested, status: 401,
		},
		"first upload, unknown session": {
			script: script{{status: 400, errorType: "UnrecognizedClientException"}}, payloads: "unsigned", mode: untested, status: 401,
		},
		"first upload, the session expires before the retry": {
			script: script{invalid, {status: 403, errorType: "ExpiredTokenException"}}, payloads: "unsigned hash", mode: untested, status: 401,
		},
		"a failed upload settles nothing": {
			methods: "POST POST", script: script{invalid, invalid, invalid, stored}, payloads: "unsigned hash unsigned hash", mode: untested,
		},
		"a successful query settles nothing": {
			methods: "GET POST", script: script{stored, invalid, stored}, payloads: "none unsigned hash", mode: untested,
		},
		"a refused query": {methods: "GET GET", script: script{invalid, denied}, payloads: "none none", mode: untested},
		"refusals after an unsigned upload": {
			methods: "POST POST POST", script: script{stored, invalid, denied}, payloads: "unsigned unsigned unsigned", mode: "unsigned",
		},
		"refusals after two hashed uploads": {
			methods: "POST POST POST POST", script: script{invalid, stored, invalid, stored, invalid, denied},
			payloads: "unsigned hash unsigned hash hash hash", mode: "hash",
		},
		"a passing 403 at the first upload": {
			methods: "POST POST POST", script: script{denied, stored, stored, stored}, payloads: "unsigned hash unsigned unsigned", mode: "unsigned",
		},
		"a passing signature error after an unsigned upload": {
			methods: "POST POST POST", script: script{stored, badSignature, stored, stored}, payloads: "unsigned unsigned hash unsigned", mode: "unsigned",
		},
		"two signature errors after an unsigned upload": {
			methods: "POST POST POST POST", script: script{stored, badSignature, stored, badSignature, stored, stored},
			payloads: "unsigned unsigned hash unsigned hash hash", mode: "hash",
		},
		"a signature error after an unsigned upload": {
			methods: "POST POST", script: script{stored, badSignature, stored}, payloads: "unsigned unsigned hash", mode: untested,
		},
		"a wrong clock needs no hash": {
			script:   script{badSignature.withClockAhead(tooFar), stored.withClockAhead(tooFar)},
			payloads: "unsigned unsigned", mode: "unsigned",
		},
		"a wrong clock, and then a 400": {
			script:   script{badSignature.withClockAhead(tooFar), invalid.withClockAhead(tooFar), stored.withClockAhead(tooFar)},
			payloads: "unsigned unsigned hash", mode: untested,
		},
		"a 400 that also reveals a wrong clock": {
			script:   script{invalid.withClockAhead(tooFar), stored.withClockAhead(tooFar)},
			payloads: "unsigned hash", mode: untested,
		},
		"a 400 that reveals a wrong clock after an upload": {
			methods: "POST POST", script: script{stored, invalid.withClockAhead(tooFar)}, payloads: "unsigned unsigned", mode: "unsigned",
		},
		"a clock that keeps jumping": {
			script:   script{invalid, badSignature.withClockAhead(tooFar), badSignature.withClockAhead(-tooFar)},
			payloads: "unsigned hash hash", mode: untested,
		},
	} {
		t.Run(name, func(t *testing.T) {
			service := newScriptedService(t, c.script...)
			var status int
			var body string
			for method := range strings.FieldsSeq(cmp.Or(c.methods, "POST")) {
				status, body = service.send(method)
			}
			service.expect(c.payloads, c.mode)
			last := c.script[len(c.script)-1]
			if want := cmp.Or(c.status, last.status); status != want || !strings.Contains(body, last.errorType) {
				t.Errorf("the caller got %d %s, want %d %s", status, body, want, last.errorType)
			}
		})
	}
}

// The first upload is refused only after a second one has succeeded. If both need their hash, they count
// as one, because the same passing fault can explain both refusals.
func TestTransport_FirstUploadsThatOverlap(t *testing.T) {
	for mode, c := range map[string]struct {
		laterResponses []scriptedResponse
		payloads       string
		status         int
	}{
		"unsigned (assumed)": {[]scriptedResponse{invalid, stored, stored}, "unsigned unsigned hash hash", 200},
		"unsigned":           {[]scriptedResponse{stored}, "unsigned unsigned", 400},
	} {
		t.Run("the mode becomes "+mode, func(t *testing.T) {
			service := newScriptedService(t, append([]scriptedResponse{invalid}, c.laterResponses...)...)
			service.script[0].meanwhile = func() { service.send(http.MethodPost) }
			if status, body := service.send(http.MethodPost); status != c.status {
				t.Errorf("the first upload got %d %s, want %d", status, body, c.status)
			}
			service.expect(c.payloads, mode)
		})
	}
}

func TestTransport_AClockThatIsOff(t *testing.T) {
	for _, ahead := range []time.Duration{-10 * time.Minute, 10 * time.Minute} {
		fixture := newSigningFixture(t, func(a *awstest.Archive) { a.ClockOffset = ahead; a.DemandHash = true })
		if status, body := fixture.sendRequest("POST", "/studies", unknownLengthBody(1000)); status != 200 {
			t.Errorf("%v: %d %s", ahead, status, body)
		}
	}
}

func TestTransport_ExpiredSessionIsReplaced(t *testing.T) {
	fixture := newSigningFixture(t, nil)
	fixture.sendRequest("GET", "/studies", nil)
	fixture.cloud.ExpireSessions()
	if status, body := fixture.sendRequest("GET", "/studies", nil); status != 200 || len(fixture.cloud.Calls()) != 2 {
		t.Errorf("%d %s after asking %v", status, body, fixture.cloud.Calls())
	}
}

func TestTransport_SessionStaysInUseWhileEC2CannotRenewIt(t *testing.T) {
	fixture := newSigningFixture(t, nil)
	cloud, configs := platformConfigs(t)
	fixture.archive.Cloud, cloud.Lifetime = cloud, -time.Minute
	fixture.Client = &http.Client{Transport: fixture.addInstance(newSource(t, configs["EC2"])).Transport(fixture.transport)}
	for _, stuck := range []bool{true, false} {
		cloud.SetRenewalOutage(stuck)
		if status, body := fixture.sendRequest("GET", "/studies", nil); (status == 200) != stuck {
			t.Errorf("stuck %v: %d %s", stuck, status, body)
		}
	}
}

func TestTransport_AFleetSharesASession(t *testing.T) {
	fixture := newSigningFixture(t, nil)
	fixture.sendRequest("GET", "/studies", nil)
	_, configs := platformConfigs(t) // a second fake AWS, which must not be needed
	fixture.Client = &http.Client{Transport: fixture.addInstance(newSource(t, configs["IRSA"])).Transport(fixture.transport)}
	if status, body := fixture.sendRequest("GET", "/studies", nil); status != 200 || len(fixture.cloud.Calls()) != 1 {
		t.Errorf("%d %s after asking %v", status, body, fixture.cloud.Calls())
	}
}

func TestExplainLimit(t *testing.T) {
	for request, want := range map[string]string{
		"GET /studies/1.2.3": "retrieve single instances", "GET /studies/1.2.3/series/4": "retrieve single instances", "GET /studies/1.2.3/series": "",
		"POST /studies": "at most 1 GB",
	} {
		method, path, _ := strings.Cut(request, " ")
		if got := hint.New(aws.ExplainLimit(method, &url.URL{Path: datastore + path}, aws.MaxUpload+1)).String(); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: %q", request, got)
		}
	}
}

// If a program forgets the Transport, the session must not leave the machine.
func TestTransport_WithoutItNothingIsSent(t *testing.T) {
	fixture := newSigningFixture(t, nil)
	reached := false
	s := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { reached = true }))
	defer s.Close()
	session, err := fixture.source.Token(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	req, _ := http.NewRequestWithContext(t.Context(), "GET", s.URL, nil)
	req.Header.Set("Authorization", session.Header())
	_, err = http.DefaultTransport.RoundTrip(req)
	if err == nil || reached || strings.Contains(err.Error(), "secret/of") {
		t.Errorf("reached %v, %v", reached, err)
	}
}

type failingReader struct{}

func (failingReader) Read([]byte) (int, error) { return 0, errors.New("caller is gone") }

func TestTransport_AnUploadThatBreaksOff(t *testing.T) {
	fixture := newSigningFixture(t, nil)
	req, _ := http.NewRequestWithContext(t.Context(), "POST", fixture.server.URL+datastore+"/studies", io.MultiReader(strings.NewReader("DICM"), failingReader{}))
	if _, err := fixture.Do(req); err == nil || !strings.Contains(err.Error(), "caller is gone") {
		t.Error(err)
	}
	if sizes, _ := fixture.archive.Uploads(); len(sizes) != 0 {
		t.Errorf("half an upload was stored: %v", sizes)
	}
}

// TestTransport_UnderTheDataPath sends Orthanc's requests through the proxy, which has no
// AWS-specific code.
func TestTransport_UnderTheDataPath(t *testing.T) {
	for _, isHash := range []bool{false, true} {
		fixture := newSigningFixture(t, func(a *awstest.Archive) { a.DemandHash = isHash })
		p, err := proxy.New(proxy.Config{Authorize: func(*http.Request) error { return nil }, ReplayBytes: 1000, ReplayTotalBytes: 64 << 20})
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close(t.Context())
		base, _ := url.Parse(fixture.server.URL + datastore)
		if err := p.SetUpstreams([]proxy.Upstream{{Name: "aws", URL: base, Source: fixture.source, Transport: fixture.transport}}); err != nil {
			t.Fatal(err)
		}
		front := httptest.NewServer(p)
		defer front.Close()
		for path, want := range map[string]int{"studies?PatientName=A,B": 200, "studies/1.2.3": 404} {
			resp, err := http.Get(front.URL + "/aws/" + path) //nolint:noctx // a test's own server
			if err != nil || resp.StatusCode != want {
				t.Errorf("%s: %v %v", path, resp, err)
			}
			resp.Body.Close()
		}
		for range 2 {
			resp, err := http.Post(front.URL+"/aws/studies", "application/dicom", unknownLengthBody(300<<10)) //nolint:noctx // as above
			if err != nil || resp.StatusCode != 200 {
				t.Fatalf("upload: %v %v", resp, err)
			}
			resp.Body.Close()
		}
		fixture.cloud.ExpireSessions()
		resp, err := http.Post(front.URL+"/aws/studies", "application/dicom", unknownLengthBody(500)) //nolint:noctx // as above
		if err != nil || resp.StatusCode != 200 {
			t.Errorf("upload with an expired session: %v %v", resp, err)
		}
		resp.Body.Close()
		if sizes, _ := fixture.archive.Uploads(); len(sizes) != 3 {
			t.Errorf("hash %v: stored %v", isHash, sizes)
		}
	}
}
