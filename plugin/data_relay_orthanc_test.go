//go:build orthanc && cgo

package main

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime/multipart"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

// receivedRequest is one request as the archive received it.
type receivedRequest struct {
	line   string // method and target
	header http.Header
	length int64
	size   int64
	body   []byte // the first maxResponseBytes bytes
	err    error  // the error from reading the body
}

// scriptedArchive records requests, and answers /answer/FRAMING/SIZE/END and /status/CODE as the
// path says. Everything else gets "stored".
type scriptedArchive struct {
	*fakeRemote
	mu       sync.Mutex
	requests []receivedRequest
}

func newScriptedArchive(t *testing.T) *scriptedArchive {
	a := &scriptedArchive{fakeRemote: newFakeRemote(t)}
	tokens := a.Config.Handler
	a.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/token" {
			tokens.ServeHTTP(w, r)
			return
		}
		body, err := io.ReadAll(io.LimitReader(r.Body, maxResponseBytes))
		more, errMore := io.Copy(io.Discard, r.Body)
		a.mu.Lock()
		a.requests = append(a.requests, receivedRequest{
			r.Method + " " + strings.TrimPrefix(r.RequestURI, "/dicom-web"), r.Header, r.ContentLength, int64(len(body)) + more, body, errors.Join(err, errMore),
		})
		a.mu.Unlock()
		switch words := strings.Split(r.URL.Path, "/")[2:]; words[0] {
		case "answer":
			size, _ := strconv.Atoi(words[2])
			writeRawResponse(w, words[1], size, words[3] == "cut")
		case "status":
			status, _ := strconv.Atoi(words[1])
			w.WriteHeader(status)
			_, _ = io.WriteString(w, "as told")
		case "compressible":
			w.Header().Set("Content-Type", "application/json")
			out := io.Writer(w)
			if r.Header.Get("Accept-Encoding") != "" {
				w.Header().Set("Content-Encoding", "gzip")
				packed := gzip.NewWriter(w)
				defer packed.Close()
				out = packed
			}
			_, _ = out.Write(hexDigits(1 << 16))
		default:
			_, _ = io.WriteString(w, "stored")
		}
	})
	return a
}

// hexDigits returns text that does not repeat, so that it stays large when it is compressed.
func hexDigits(size int) (text []byte) {
	for len(text) < size {
		text = fmt.Appendf(text, "%x", sha256.Sum256([]byte(strconv.Itoa(len(text)))))
	}
	return text
}

// multipartBody returns a multipart body with one part of this size.
func multipartBody(size int) string {
	return "--B\r\n\r\n" + strings.Repeat("0123456789abcde\n", size/16) + "\r\n--B--\r\n"
}

// writeRawResponse writes a response whose framing is "length", "chunks" or "close". If cut is set,
// it omits the end.
func writeRawResponse(w http.ResponseWriter, framing string, size int, cut bool) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer conn.Close()
	body, header := multipartBody(size), "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Type: multipart/related; type=application/dicom; boundary=B\r\n"
	missing := len("\r\n--B--\r\n")
	switch framing {
	case "length":
		header += fmt.Sprintf("Content-Length: %d\r\n", len(body))
	case "chunks":
		header += "Transfer-Encoding: chunked\r\n"
		body, missing = fmt.Sprintf("%x\r\n%s\r\n0\r\n\r\n", len(body), body), len("0\r\n\r\n")
	}
	if cut {
		body = body[:len(body)-missing]
	}
	_, _ = io.WriteString(conn, header+"\r\n"+body)
}

// takeRequests returns the requests since the last call.
func (a *scriptedArchive) takeRequests() (requests []receivedRequest) {
	a.mu.Lock()
	defer a.mu.Unlock()
	requests, a.requests = a.requests, nil
	return requests
}

// takeOnlyRequest checks that exactly one request has arrived since the last call, complete and
// with a token, and returns it.
func (a *scriptedArchive) takeOnlyRequest(t *testing.T) receivedRequest {
	t.Helper()
	all := a.takeRequests()
	if len(all) != 1 {
		t.Fatalf("the archive got %d requests, want 1", len(all))
	}
	if all[0].err != nil || all[0].header.Get("Authorization") != "Bearer canary-token" {
		t.Errorf("%s: body: %v, or it has no token", all[0].line, all[0].err)
	}
	return all[0]
}

// relayFixture is the Orthanc that all relay tests share.
type relayFixture struct {
	*orthancProcess
	archive *scriptedArchive
	streams bool // Orthanc can stream responses
}

// pythonCaller makes the call that the body of a request to /call describes.
const pythonCaller = `
import json, orthanc
def call(output, uri, **request):
    c = json.loads(request['body'])
    try:
        if c['method'] == 'GET':
            answer = orthanc.RestApiGetAfterPlugins(c['uri'])
        else:
            answer = orthanc.RestApiPostAfterPlugins(c['uri'], c['body'])
    except Exception:
        answer = b'failed'
    output.AnswerBuffer(answer, 'text/plain')
orthanc.RegisterRestCallback('/call', call)
`

func newRelayFixture(t *testing.T) *relayFixture {
	r := &relayFixture{archive: newScriptedArchive(t)}
	ours := libraryPath(t)
	settings := map[string]any{
		"DicomWebOAuth": twoServerSection(r.archive.fakeRemote), "ExecuteLuaEnabled": true, "HttpCompressionEnabled": true,
		"LimitFindInstances": 1, "LimitFindResults": 1, "StorageCompression": true, "MaximumStorageCacheSize": 0,
	}
	if _, err := os.Stat(pythonPlugin); err == nil {
		settings["Plugins"] = []string{ours, proctest.FindTools().DicomWeb, pythonPlugin}
		settings["PythonScript"] = writeScript(t, "call.py", pythonCaller)
	}
	r.orthancProcess = startOrthanc(t, ours, settings)
	t.Cleanup(r.Kill)
	r.streams = !regexp.MustCompile(`^1\.(10\.|11\.|12\.[0-5]$)`).MatchString(r.version(t))
	return r
}

// send makes a request as an HTTP client.
func (r *relayFixture) send(t *testing.T, method, path, contentType string, body io.Reader) (testResponse, error) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, r.Base+relayRoot+path, body)
	if err != nil {
		t.Fatal(err)
	}
	if contentType != "" {
		req.Header.Set("Content-Type", contentType)
	}
	resp, err := r.HTTP.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	return testResponse{resp.StatusCode, resp.Header, string(raw)}, err
}

// evalLua returns the value of a Lua expression, in which the variable root is relayRoot.
func (r *relayFixture) evalLua(t *testing.T, expression string) string {
	t.Helper()
	script := fmt.Sprintf("local root = %q\nprint(tostring(%s))", relayRoot, expression)
	return strings.TrimSuffix(r.mustCall(t, http.MethodPost, "/tools/execute-script", script), "\n")
}

func (r *relayFixture) testDeleteWithoutHasDelete(t *testing.T) {
	for _, path := range []string{"pacs/studies/1.2", "p%61cs/studies/1.2/series/1.3"} {
		a, err := r.send(t, "DELETE", path, "", nil)
		if err != nil || a.status != http.StatusBadRequest || !strings.Contains(a.body, "HasDelete") || len(r.archive.takeRequests()) > 0 {
			t.Errorf("%s: %d %s, %v", path, a.status, a.body, err)
		}
	}
}

func (r *relayFixture) testRequests(t *testing.T) {
	for _, c := range []struct{ method, path, body, want string }{
		{"GET", "pacs/studies?PatientName=A%5EB*&limit=2", "", "GET /studies?PatientName=A%5EB*&limit=2"},
		{"GET", "pacs/studies?a=1%2B2&b=x%20y&c=%2541&d=%C3%BC&e=1,2", "", "GET /studies?a=1%2B2&b=x%20y&c=%2541&d=%C3%BC&e=1,2"},
		{"GET", "my%20other%20pacs/studies/1.2", "", "GET /studies/1.2"},
		{"POST", "pacs/stow", "images", "POST /studies"},
		{"POST", "pacs/studies/1.2", "images", "POST /studies/1.2"},
		{"POST", "pacs/exports/stow", `{"Resources": []}`, "POST /exports/stow"},
		{"POST", "pacs/workitems?1.2.3", "item", "POST /workitems"}, // Orthanc drops this query.
		{"POST", "pacs/empty", "", "POST /empty"},
		{"POST", "my%20other%20pacs/empty", "", "POST /empty"},
		{"PUT", "pacs/studies", "images", "PUT /studies"},
		{"DELETE", "my%20other%20pacs/studies/1.2", "", "DELETE /studies/1.2"},
	} {
		a, err := r.send(t, c.method, c.path, "", strings.NewReader(c.body))
		if got := r.archive.takeOnlyRequest(t); err != nil || a.status != http.StatusOK || a.body != "stored" || got.line != c.want || string(got.body) != c.body {
			t.Errorf("%s %s: %d %q, %v; the archive got %s %q", c.method, c.path, a.status, a.body, err, got.line, got.body)
		}
	}
	for _, method := range []string{"GET", "POST", "PUT", "DELETE"} {
		for _, status := range []int{201, 202, 404, 409} {
			a, err := r.send(t, method, "my%20other%20pacs/status/"+strconv.Itoa(status), "", nil)
			if r.archive.takeOnlyRequest(t); err != nil || a.status != status || a.body != "as told" {
				t.Errorf("%s, answered with %d: %d %q, %v", method, status, a.status, a.body, err)
			}
		}
		a, err := r.send(t, method, "none/stow", "multipart/related", strings.NewReader(""))
		if err != nil || a.status != http.StatusNotFound || !strings.Contains(a.body, "no server of this name") || len(r.archive.takeRequests()) > 0 {
			t.Errorf("%s to an unknown server: %d %s, %v", method, a.status, a.body, err)
		}
	}
	form := "--B\r\nContent-Type: application/dicom\r\n\r\nimage\r\n--B--\r\n"
	a, err := r.send(t, "POST", "pacs/stow", "Multipart/Form-Data; boundary=B", strings.NewReader(form))
	if err != nil || a.status == http.StatusOK || len(r.archive.takeRequests()) > 0 || !strings.Contains(r.logText(), "as multipart/related") {
		t.Errorf("a form is not refused with a reason in the log: %d, %v", a.status, err)
	}
	a, err = r.send(t, "GET", "pacs/compressible", "", nil) // Go's client asks for gzip and unpacks once.
	if r.archive.takeOnlyRequest(t); err != nil || a.body != string(hexDigits(1<<16)) {
		t.Errorf("a compressed answer: %.20q, %v", a.body, err)
	}
}

func (r *relayFixture) testResponses(t *testing.T) {
	defer r.archive.takeRequests()
	for _, framing := range []string{"length", "chunks", "close"} {
		for _, size := range []int{16, 2 * streamThreshold, maxResponseBytes + 16} {
			for _, method := range []string{"GET", "POST"} {
				path, tooLarge := fmt.Sprintf("pacs/answer/%s/%d/", framing, size), size > maxResponseBytes && !r.streams
				a, err := r.send(t, method, path+"whole", "", nil)
				refused := a.status == http.StatusBadGateway && strings.Contains(a.body, "1.12.6")
				if err != nil || tooLarge && !refused || !tooLarge && (a.status != http.StatusOK || a.body != multipartBody(size)) {
					t.Errorf("%s %swhole: %d with %d bytes, %v", method, path, a.status, len(a.body), err)
				}
				if a, err = r.send(t, method, path+"cut", "", nil); err == nil && a.status != http.StatusBadGateway {
					t.Errorf("%s %scut looks complete: %d with %d bytes", method, path, a.status, len(a.body))
				}
			}
		}
	}
}

func (r *relayFixture) testLua(t *testing.T) {
	const large = 3 * maxRequestBytes
	for _, c := range []struct {
		call, result, line string
		size               int64
	}{
		{`RestApiGet(root .. 'pacs/studies?a=1%2B2&b=ü')`, "stored", "GET /studies?a=1%2B2&b=%C3%BC", 0},
		{fmt.Sprintf(`RestApiPost(root .. 'pacs/stow', string.rep('x', %d), false, {['content-type'] = 'multipart/related'})`, large), "stored", "POST /studies", large},
		{`RestApiPost(root .. 'pacs/workitems?1.2.3', 'item')`, "stored", "POST /workitems?1.2.3", 4},
		{`RestApiPost(root .. 'pacs/empty', '')`, "stored", "POST /empty", 0},
		{`RestApiPut(root .. 'my other pacs/studies', 'images')`, "stored", "PUT /studies", 6},
		{`RestApiPost(root .. 'pacs/status/201', '{}')`, "as told", "POST /status/201", 2},
		{`RestApiPost(root .. 'pacs/status/202', '{}')`, "nil", "POST /status/202", 2},
		{`RestApiPost(root .. 'pacs/status/409', '{}')`, "nil", "POST /status/409", 2},
		{`RestApiDelete(root .. 'my other pacs/status/204?force=1')`, "true", "DELETE /status/204?force=1", 0},
	} {
		result := r.evalLua(t, c.call)
		if got := r.archive.takeOnlyRequest(t); result != c.result || got.line != c.line || got.size != c.size {
			t.Errorf("%s = %s; the archive got %s with %d bytes", c.call, result, got.line, got.size)
		}
	}
	if result := r.evalLua(t, `RestApiPost(root .. 'none/stow', 'images')`); result != "nil" || !strings.Contains(r.logText(), "failed with HTTP status 404") {
		t.Errorf("an unknown server: %s, or its status is not in the log", result)
	}
	defer r.archive.takeRequests()
	for _, framing := range []string{"length", "chunks", "close"} {
		for _, size := range []int{16, 2 * streamThreshold} {
			for _, call := range []string{"RestApiGet(root .. '%s')", "RestApiPost(root .. '%s', '')"} {
				path := fmt.Sprintf("pacs/answer/%s/%d/", framing, size)
				whole, cut := r.evalLua(t, "#("+fmt.Sprintf(call, path+"whole")+" or '')"), r.evalLua(t, fmt.Sprintf(call, path+"cut"))
				if whole != strconv.Itoa(len(multipartBody(size))) || cut != "nil" {
					t.Errorf(call+": %s bytes; cut: %.20q", path, whole, cut)
				}
			}
		}
	}
}

// testPython calls from a REST callback, which runs on a thread of Orthanc's HTTP server.
func (r *relayFixture) testPython(t *testing.T) {
	requirePythonPlugin(t)
	python := func(method, path, body string) string {
		return r.mustCall(t, http.MethodPost, "/call", string(encodeJSON(map[string]string{"method": method, "uri": relayRoot + path, "body": body})))
	}
	instance, _ := r.createStudy(t, "python")
	if result := python("POST", "pacs/stow", `{"Resources": ["`+instance+`"]}`); result != "stored" {
		t.Errorf("an upload: %s", result)
	}
	r.requireInstances(t, r.archive.takeOnlyRequest(t), instance)
	defer r.archive.takeRequests()
	path := fmt.Sprintf("pacs/answer/chunks/%d/", 2*streamThreshold)
	if whole, cut := python("GET", path+"whole", ""), python("GET", path+"cut", ""); whole != multipartBody(2*streamThreshold) || cut != "failed" {
		t.Errorf("whole: %.20q; cut: %.20q", whole, cut)
	}
}

// requireInstances checks that an upload consists of the files of these instances.
func (r *relayFixture) requireInstances(t *testing.T, got receivedRequest, ids ...string) {
	t.Helper()
	var files, want []string
	parts := multipart.NewReader(bytes.NewReader(got.body), boundaryOf(got.header.Get("Content-Type")))
	for {
		part, err := parts.NextPart()
		if err == io.EOF { // A wrapped EOF means that the closing delimiter is missing.
			break
		}
		if err != nil {
			t.Fatalf("the upload %.60q: %v", got.body, err)
		}
		file, _ := io.ReadAll(part)
		files = append(files, part.Header.Get("Content-Type")+string(file))
	}
	for _, id := range ids {
		want = append(want, "application/dicom"+r.mustCall(t, http.MethodGet, "/instances/"+id+"/file", ""))
	}
	slices.Sort(files)
	slices.Sort(want)
	if got.line != "POST /studies" || got.header.Get("Accept") != "application/dicom+json" || !slices.Equal(files, want) {
		t.Errorf("%s with %d parts is not an upload of the %d instances", got.line, len(files), len(want))
	}
}

func (r *relayFixture) testResources(t *testing.T) {
	type made struct{ ID, ParentSeries, ParentStudy, ParentPatient string }
	create := func(body string) (m made) {
		if err := json.Unmarshal([]byte(r.mustCall(t, http.MethodPost, "/tools/create-dicom", body)), &m); err != nil {
			t.Fatal(err)
		}
		return m
	}
	below := func(parent string) made { return create(`{"Tags": {}, "Parent": "` + parent + `"}`) }
	first := create(`{"Tags": {"PatientID": "resources"}}`)
	inSeries, inStudy, inPatient := below(first.ParentSeries).ID, below(first.ParentStudy).ID, below(first.ParentPatient).ID
	list := func(ids ...string) string {
		return string(encodeJSON(map[string]any{"Resources": ids, "Synchronous": false}))
	}
	for _, c := range []struct {
		path, kind, body string
		want             []string
	}{
		{"pacs/stow", "application/json", list(first.ID), []string{first.ID}},
		{"pacs/studies", "application/x-www-form-urlencoded", "\ufeff\n " + list(first.ParentSeries), []string{first.ID, inSeries}},
		{"pacs/stow", "", list(first.ID, first.ParentStudy), []string{first.ID, inSeries, inStudy}},
		{"my%20other%20pacs/stow", "text/plain", list(first.ParentPatient), []string{first.ID, inSeries, inStudy, inPatient}},
	} {
		if a, err := r.send(t, "POST", c.path, c.kind, strings.NewReader(c.body)); err != nil || a.status != http.StatusOK || a.body != "stored" {
			t.Errorf("%s %s: %d %s, %v", c.path, c.body, a.status, a.body, err)
		}
		got := r.archive.takeOnlyRequest(t)
		r.requireInstances(t, got, c.want...)
		if chunked := strings.HasPrefix(c.path, "pacs"); chunked != (got.length < 0) {
			t.Errorf("%s: Content-Length %d does not follow ChunkedTransfers", c.path, got.length)
		}
	}
	if result := r.evalLua(t, "RestApiPost(root .. 'pacs/stow', '"+list(first.ID)+"')"); result != "stored" {
		t.Errorf("from Lua: %s", result)
	}
	r.requireInstances(t, r.archive.takeOnlyRequest(t), first.ID)

	for body, want := range map[string]int{
		"": 400, "{": 400, "{}": 400, `["a"]`: 400, `{"Resources": []}`: 400, `{"Resources": "a"}`: 400, `{"Resources": [1]}`: 400,
		list(first.ID, "0123-abcd"): 404, list(""): 404, list(first.ID + "/study"): 404,
		list(strings.Repeat("a", maxResourceList)): 413,
	} {
		a, err := r.send(t, "POST", "pacs/stow", "application/json", strings.NewReader(body))
		if err != nil || a.status != want || !strings.Contains(a.body, "REQ-001") || len(r.archive.takeRequests()) > 0 {
			t.Errorf("%.80s: %d %s, %v; want %d and no upload", body, a.status, a.body, err, want)
		}
	}
	if a, _ := r.send(t, "POST", "none/stow", "", strings.NewReader(list(first.ID))); a.status != http.StatusNotFound {
		t.Errorf("an unknown server: %d %s", a.status, a.body)
	}
}

// testUnreadableInstance deletes the file of the second instance behind Orthanc's back.
func (r *relayFixture) testUnreadableInstance(t *testing.T) {
	good, _ := r.createStudy(t, "readable")
	storage := filepath.Join(filepath.Dir(r.configFile), "orthanc")
	files := func() []string {
		found, _ := fs.Glob(os.DirFS(storage), "??/??/*")
		return found
	}
	before := files()
	bad, _ := r.createStudy(t, "unreadable")
	for _, file := range files() {
		if !slices.Contains(before, file) {
			_ = os.Remove(filepath.Join(storage, file))
		}
	}
	if r.evalLua(t, "RestApiGet('/instances/"+bad+"/file') == nil") != "true" {
		testenv.NeedsNewerOrthanc(t, "the file cache of this one cannot be switched off")
	}
	a, err := r.send(t, "POST", "pacs/stow", "", strings.NewReader(`{"Resources": ["`+good+`", "`+bad+`"]}`))
	if err != nil || a.status != http.StatusInternalServerError || !strings.Contains(a.body, "image 2 of 2") {
		t.Errorf("%d %s, %v", a.status, a.body, err)
	}
	r.requireBrokenUpload(t)
}

// requireBrokenUpload waits for an upload that the archive did not get as a complete request.
func (r *relayFixture) requireBrokenUpload(t *testing.T) {
	t.Helper()
	var got []receivedRequest
	eventually(t, func() error {
		if got = r.archive.takeRequests(); len(got) == 0 {
			return errors.New("the archive has seen no upload end")
		}
		return nil
	})
	if got[0].err == nil {
		t.Errorf("the archive got %d bytes as a complete upload", got[0].size)
	}
}

func (r *relayFixture) testCallerDisconnects(t *testing.T) {
	part := multipartBody(2 * streamThreshold)[:2*streamThreshold]
	for _, rest := range []string{"\r\n", "\r\n100\r\nhalf a chunk"} {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", strings.TrimPrefix(r.Base, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(conn, "POST %spacs/stow HTTP/1.1\r\nHost: orthanc\r\nContent-Type: multipart/related; boundary=B\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s%s", relayRoot, len(part), part, rest)
		conn.Close()
		r.requireBrokenUpload(t)
	}
}

type zeroReader struct{}

func (zeroReader) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

// testLargeUpload has to run first, because it reads the peak of Orthanc's memory.
func (r *relayFixture) testLargeUpload(t *testing.T) {
	const size = 256 << 20
	peak := func() (bytes int) {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", r.Pid))
		_, after, _ := strings.Cut(string(status), "VmHWM:")
		if _, err := fmt.Sscan(after, &bytes); err != nil {
			t.Fatal(err)
		}
		return bytes << 10
	}
	before := peak()
	a, err := r.send(t, "POST", "pacs/stow", "multipart/related", io.LimitReader(zeroReader{}, size))
	if got := r.archive.takeOnlyRequest(t); err != nil || a.status != http.StatusOK || got.size != size {
		t.Errorf("%d, %v; the archive got %d bytes", a.status, err, got.size)
	}
	if grown := peak() - before; grown > size/2 {
		t.Errorf("Orthanc's memory grew by %d MiB", grown>>20)
	}
}

func TestLibraryRelay(t *testing.T) {
	t.Parallel()
	r := newRelayFixture(t)
	t.Run("streams a large upload", r.testLargeUpload)
	t.Run("passes on methods, paths, queries and statuses", r.testRequests)
	t.Run("passes on answers of any framing, and never half of one", r.testResponses)
	t.Run("deletes only with HasDelete", r.testDeleteWithoutHasDelete)
	t.Run("serves Lua", r.testLua)
	t.Run("serves Python", r.testPython)
	t.Run("sends the resources that a list names", r.testResources)
	t.Run("aborts an upload if an instance cannot be read", r.testUnreadableInstance)
	t.Run("aborts an upload whose caller breaks off", r.testCallerDisconnects)
}
