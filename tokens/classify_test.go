package tokens

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

func gzipString(text string) string {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	_, _ = io.WriteString(z, text)
	_ = z.Close()
	return b.String()
}

// htmlTypedResponse returns a query and a response with the given body, labelled as HTML.
func htmlTypedResponse(body io.Reader) (*http.Request, *http.Response) {
	req := &http.Request{Method: http.MethodGet, URL: &url.URL{Path: "/studies"}, Header: http.Header{"Accept": {"application/dicom+json"}}}
	return req, &http.Response{StatusCode: 200, Header: http.Header{"Content-Type": {"text/html; charset=utf-8"}}, Body: io.NopCloser(body)}
}

func TestUnexpectedHTML_IsDecidedByTheBody(t *testing.T) {
	const native = `<NativeDicomModel xmlns="http://dicom.nema.org/PS3.19/models/NativeDICOM"></NativeDicomModel>`
	long := strings.Repeat("all rights reserved ", maxPeek)
	for name, c := range map[string]struct {
		body string
		page bool
	}{
		"JSON":                         {`[{"00080005":{"vr":"CS"}}]`, false},
		"JSON after a byte order mark": {"\uFEFF\r\n {}", false},
		"JSON that contains HTML":      {`{"a":"<html>"}`, false},
		"no study":                     {"[]", false},
		"nothing":                      {"", false},
		"white space":                  {" \r\n", false},
		"text":                         {"stored", false},
		"images":                       {"--edge\r\nContent-Type: application/dicom\r\n\r\n", false},
		"XML":                          {native, false},
		"XML with a declaration":       {`<?xml version="1.0" encoding="utf-8"?>` + "\n<!-- <html> -->" + native, false},
		"XML with a prefix":            {`<d:NativeDicomModel xmlns:d="x"/>`, false},
		"HTML":                         {"<!DOCTYPE html><html><body><form>Log in</form></body></html>", true},
		"HTML fragment":                {"<title>Log in</title>", true},
		"HTML after a byte order mark": {"\uFEFF\n<html>", true},
		"HTML after a comment":         {"<!-- NativeDicomModel -->\n<html lang=en>", true},
		"HTML after a long comment":    {"<!-- " + long + "-->\n<html lang=en>", true},
		"XHTML":                        {`<?xml version="1.0"?><!DOCTYPE html PUBLIC "-//W3C//DTD XHTML 1.0 Strict//EN" "x"><html xmlns="http://www.w3.org/1999/xhtml">`, true},
		"truncated HTML":               {"<", true},
	} {
		for encoding, body := range map[string]string{"plain": c.body, "packed": gzipString(c.body)} {
			for pieces, read := range map[string]func(io.Reader) io.Reader{
				"whole": iotest.DataErrReader, "halves": iotest.HalfReader, "bytes": iotest.OneByteReader,
			} {
				req, resp := htmlTypedResponse(read(strings.NewReader(body)))
				if got := isUnexpectedHTML(req, resp, taskgroup.New(nil)); got != c.page {
					t.Errorf("%s, %s, in %s: %v", name, encoding, pieces, got)
				}
				if all, err := io.ReadAll(resp.Body); err != nil || string(all) != body {
					t.Errorf("%s, %s, in %s: %d bytes came of %d: %v", name, encoding, pieces, len(all), len(body), err)
				}
			}
		}
	}
}

// An archive may need minutes for its first byte, or for the next one.
func TestUnexpectedHTML_SlowBodyIsStreamed(t *testing.T) {
	for first, page := range map[string]bool{"": false, "\n": false, "<": true} {
		synctest.Test(t, func(t *testing.T) {
			r, w := io.Pipe()
			go func() {
				if first != "" {
					_, _ = io.WriteString(w, first)
				}
				for _, text := range []string{"[{}", "]"} {
					time.Sleep(time.Minute)
					_, _ = io.WriteString(w, text)
				}
				_ = w.Close()
			}()
			start := time.Now()
			req, resp := htmlTypedResponse(r)
			if got := isUnexpectedHTML(req, resp, taskgroup.New(nil)); got != page || time.Since(start) > peekTimeout {
				t.Errorf("%q: %v after %v", first, got, time.Since(start))
			}
			text, buf := "", make([]byte, 16)
			for _, at := range []time.Duration{time.Minute, 2 * time.Minute} {
				for time.Since(start) < at {
					n, err := resp.Body.Read(buf)
					if text += string(buf[:n]); err != nil {
						t.Fatal(err)
					}
				}
				if time.Since(start) != at {
					t.Errorf("%q came after %v", text, time.Since(start))
				}
			}
			if rest, err := io.ReadAll(resp.Body); err != nil || text+string(rest) != first+"[{}]" {
				t.Errorf("%q %q %v", text, rest, err)
			}
		})
	}
}

func TestUnexpectedHTML_ReadErrorIsPreserved(t *testing.T) {
	for _, text := range []string{"", "[{", "<html>"} {
		req, resp := htmlTypedResponse(io.MultiReader(strings.NewReader(text), iotest.ErrReader(io.ErrUnexpectedEOF)))
		isUnexpectedHTML(req, resp, taskgroup.New(nil))
		if got, err := io.ReadAll(resp.Body); string(got) != text || err != io.ErrUnexpectedEOF { //nolint:errorlint // the error must not be wrapped
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
}

// Closing the body while its first byte is awaited closes the connection.
func TestUnexpectedHTML_CloseEndsAPendingRead(t *testing.T) {
	left := make(chan struct{})
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
		close(left)
	}))
	defer s.Close()
	resp, err := s.Client().Get(s.URL + "/studies") //nolint:noctx // closed below
	if err != nil {
		t.Fatal(err)
	}
	tasks := taskgroup.New(nil)
	if isUnexpectedHTML(&http.Request{URL: &url.URL{Path: "/studies"}}, resp, tasks) {
		t.Error("a page without a body")
	}
	resp.Body.Close()
	<-left
	if err := tasks.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

// If the request accepts any media type, the path decides whether HTML is expected.
func TestClassifyResponse_PathDecidesIfAnyMediaTypeIsAccepted(t *testing.T) {
	tasks := taskgroup.New(nil)
	for path, want := range map[string]responseClass{
		"/dicom-web/studies": classLogin, "/dicom-web/studies/": classLogin, "/studies/1.2": classLogin, "/studies/1.2/series": classLogin,
		"/studies/1.2/metadata": classLogin, "/studies/1.2/series/3/instances/4/frames/1,2": classLogin, "/workitems": classLogin,
		"/studies/1.2/rendered": classAccepted, "/studies/1.2/thumbnail": classAccepted, "/studies/1.2/series/3/rendered": classAccepted,
		"/": classAccepted, "": classAccepted, "/index.html": classAccepted, "/wado": classAccepted, "/studies-of-mine": classAccepted,
	} {
		for _, media := range []string{"text/html", "application/xhtml+xml; charset=utf-8"} {
			req := &http.Request{Method: http.MethodGet, URL: &url.URL{Scheme: "https", Host: "x.example", Path: path}, Header: http.Header{}}
			resp := &http.Response{StatusCode: 200, Header: http.Header{"Content-Type": {media}}, Request: req, Body: io.NopCloser(strings.NewReader("<html>"))}
			if got := classifyResponse(req, resp, isUnexpectedHTML(req, resp, tasks)); got != want {
				t.Errorf("%s of %s: %v, want %v", media, path, got, want)
			}
		}
	}
}

func TestClassifyResponse(t *testing.T) {
	tasks := taskgroup.New(nil)
	for _, c := range []struct {
		status                   int
		location, accept, answer string
		want                     responseClass
	}{
		{200, "", "", "", classAccepted},
		{204, "", "application/json", "", classAccepted},
		{304, "", "", "", classAccepted},
		{404, "", "application/json", "text/html", classAccepted}, // a plain error page: the server searched for the study
		{409, "", "", "", classAccepted},
		{401, "", "", "", classUnauthorized},
		{401, "", "application/json", "text/html", classUnauthorized},
		{403, "", "", "", classAmbiguous},
		{403, "", "application/json", "application/json", classAmbiguous},
		{403, "", "application/json", "text/html", classLogin}, // oauth2-proxy's page with its login link
		{407, "", "", "", classUnknown},
		{429, "", "", "", classUnknown},
		{500, "", "", "", classUnknown},
		{503, "", "application/json", "text/html", classUnknown},
		// Redirects: to another host, port or scheme, or within the server.
		{301, "https://login.example/", "", "", classAmbiguous},
		{302, "https://login.example/?back=x", "", "", classAmbiguous},
		{303, "//login.example/", "", "", classAmbiguous},
		{307, "https://x.example:8443/", "", "", classAmbiguous},
		{308, "http://x.example/", "", "", classAmbiguous},
		{302, "https://X.example:443/studies/", "", "", classAccepted},
		{302, "/studies/", "", "", classAccepted},
		{302, "", "", "", classAccepted}, // no target
		{300, "https://login.example/", "", "", classAccepted},
		{201, "https://login.example/", "", "", classAccepted}, // the location of the created resource
		// An HTML page in response to a request for data.
		{200, "", "application/dicom+json", "text/html", classLogin},
		{200, "", "multipart/related; type=\"application/dicom\"", "Text/HTML; charset=utf-8", classLogin},
		{203, "", "application/json", "text/html", classLogin},
		{200, "", "", "text/html", classLogin},                            // /studies is never HTML
		{200, "", "*/*", "text/html", classLogin},                         // /studies is never HTML
		{200, "", "application/json, */*;q=0.1", "text/html", classLogin}, // /studies is never HTML
		{200, "", "text/*", "text/html", classAccepted},
		{200, "", "application/xhtml+xml, TEXT/HTML", "text/html", classAccepted},
		{200, "", "application/json", "application/json", classAccepted},
		{200, "", "application/json", "text/html5", classAccepted},
		{200, "", "application/json", "", classAccepted},
	} {
		req := &http.Request{Method: http.MethodGet, URL: &url.URL{Scheme: "https", Host: "x.example", Path: "/studies"}, Header: http.Header{}}
		resp := &http.Response{StatusCode: c.status, Header: http.Header{}, Request: req, Body: io.NopCloser(strings.NewReader("<html>"))}
		set := func(h http.Header, name, value string) {
			if value != "" {
				h.Set(name, value)
			}
		}
		set(req.Header, "Accept", c.accept)
		set(resp.Header, "Location", c.location)
		set(resp.Header, "Content-Type", c.answer)
		if got := classifyResponse(req, resp, isUnexpectedHTML(req, resp, tasks)); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

// A redirect is compared with the URL that returned it, because Send may have followed other
// redirects within the server.
func TestClassifyResponse_RedirectIsRelativeToTheLastRequest(t *testing.T) {
	at := func(host string) *http.Request {
		return &http.Request{Method: http.MethodGet, URL: &url.URL{Scheme: "https", Host: host, Path: "/"}, Header: http.Header{}}
	}
	resp := &http.Response{StatusCode: http.StatusFound, Header: http.Header{"Location": {"/login"}}, Request: at("x.example")}
	if got := classifyResponse(at("x.example"), resp, false); got != classAccepted {
		t.Errorf("within the server: %v", got)
	}
	resp.Header.Set("Location", "https://x.example/login")
	resp.Request = at("www.x.example")
	if got := classifyResponse(at("x.example"), resp, false); got != classAmbiguous {
		t.Errorf("away from the last host: %v", got)
	}
}
