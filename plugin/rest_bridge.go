package main

import (
	"bytes"
	"context"
	"net/http"
	"net/url"
	"strings"

	"orthanc-oauth/internal/netx/httpauth"
)

// maxResponseBytes limits the size of a buffered response. The largest admin response, the metrics
// of a few hundred servers, is far below 1 MiB.
const maxResponseBytes = 16 << 20

// maxRequestBytes limits the request body of an admin route. No route reads more than a few bytes,
// and Orthanc has read the whole body before it calls the plugin.
const maxRequestBytes = 1 << 20

// keyValue is one query parameter or header.
type keyValue struct{ key, value string }

// restRequest is a request as Orthanc passes it to a plugin: the path is decoded, the query is
// split into parameters, header names are in lower case, and the whole body is in memory.
type restRequest struct {
	method string
	path   string
	query  []keyValue
	header []keyValue
	body   []byte
}

// restResponse is a complete response, which is passed to Orthanc in one call.
type restResponse struct {
	status int
	header http.Header
	body   []byte
}

// headersToSet returns the headers to set before the response is sent.
//
// Content-Type needs special handling. For status 200, Orthanc receives the type together with the
// body. For any other status its interface has no such parameter. Up to Orthanc 1.12.1, a header
// that the plugin sets is then the only Content-Type. Later versions label every such body
// text/plain, even their own JSON errors, so the plugin's header would be a duplicate. The only SDK
// calls that avoid the duplicate fail first and log an error each time.
func (r restResponse) headersToSet(orthancSetsErrorType bool) http.Header {
	h := r.header.Clone()
	if r.status == http.StatusOK || len(r.body) == 0 || orthancSetsErrorType {
		h.Del("Content-Type")
	}
	return h
}

// toHTTPRequest rebuilds the HTTP request. It keeps the Orthanc user's name but drops the
// credentials: the plugin does not need them, and without them it cannot log or forward them.
func (r *restRequest) toHTTPRequest(ctx context.Context) (*http.Request, error) {
	req, err := http.NewRequestWithContext(ctx, r.method, "/", bytes.NewReader(r.body))
	if err != nil {
		return nil, err
	}
	// The URL is built directly, because the parser would read the path "//x/" as a host.
	req.URL = &url.URL{Path: r.path, RawQuery: r.rawQuery()}
	for _, h := range r.header {
		switch h.key = strings.ToLower(h.key); h.key {
		case "authorization":
			if user, _, ok := (&http.Request{Header: http.Header{"Authorization": {h.value}}}).BasicAuth(); ok {
				req = httpauth.WithUser(req, user)
			}
		case "proxy-authorization", "cookie":
		case "host":
			req.Host = h.value
		default:
			req.Header.Add(h.key, h.value)
		}
	}
	req.RequestURI = req.URL.RequestURI()
	return req, nil
}

// rawQuery joins the parameters into a query string. Orthanc 1.10.1 splits the query without
// decoding it, so text that is already validly encoded is left unchanged.
func (r *restRequest) rawQuery() string {
	var b strings.Builder
	for i, p := range r.query {
		if i > 0 {
			b.WriteByte('&')
		}
		b.WriteString(escapeOnce(p.key))
		if p.value != "" {
			b.WriteByte('=')
			b.WriteString(escapeOnce(p.value))
		}
	}
	return b.String()
}

// escapeOnce percent-encodes s unless it is already a validly encoded query component.
func escapeOnce(s string) string {
	if _, err := url.QueryUnescape(s); err != nil || strings.ContainsAny(s, " &#;\x00\r\n") {
		return url.QueryEscape(s)
	}
	return s
}

// serveWith passes the request to h and returns the buffered response.
func (r *restRequest) serveWith(ctx context.Context, h http.Handler) restResponse {
	if len(r.body) > maxRequestBytes {
		return plainTextResponse(http.StatusRequestEntityTooLarge)
	}
	req, err := r.toHTTPRequest(ctx)
	if err != nil {
		return plainTextResponse(http.StatusBadRequest)
	}
	rec := &responseRecorder{header: http.Header{}}
	h.ServeHTTP(rec, req)
	return rec.toResponse()
}

func plainTextResponse(status int) restResponse {
	return restResponse{
		status: status,
		header: http.Header{"Content-Type": {"text/plain; charset=utf-8"}},
		body:   []byte(http.StatusText(status) + "\n"),
	}
}

// responseRecorder is an http.ResponseWriter that buffers one response in memory.
type responseRecorder struct {
	header     http.Header
	sentHeader http.Header // snapshot of header when the status was written, as in net/http
	status     int
	body       bytes.Buffer
}

// Header implements http.ResponseWriter.
func (r *responseRecorder) Header() http.Header { return r.header }

// WriteHeader implements http.ResponseWriter. It drops informational (1xx) responses, which Orthanc
// cannot send.
func (r *responseRecorder) WriteHeader(status int) {
	if r.status == 0 && status >= http.StatusOK {
		r.status, r.sentHeader = status, r.header.Clone()
	}
}

// Write implements http.ResponseWriter.
func (r *responseRecorder) Write(p []byte) (int, error) {
	r.WriteHeader(http.StatusOK)
	if r.body.Len()+len(p) > maxResponseBytes {
		return 0, http.ErrContentLength
	}
	return r.body.Write(p)
}

func (r *responseRecorder) toResponse() restResponse {
	r.WriteHeader(http.StatusOK)
	if r.sentHeader.Get("Content-Type") == "" {
		r.sentHeader.Set("Content-Type", http.DetectContentType(r.body.Bytes()))
	}
	// Orthanc sets these headers itself, and a second Content-Length breaks the response.
	for _, name := range []string{"Content-Length", "Connection", "Transfer-Encoding", "Date"} {
		r.sentHeader.Del(name)
	}
	return restResponse{status: nearestSupportedStatus(r.status), header: r.sentHeader, body: r.body.Bytes()}
}

// nearestSupportedStatus returns status if Orthanc supports it, and otherwise the closest status
// that it supports. Given an unknown status, Orthanc logs an error and drops the connection. The
// response body still contains the original code.
func nearestSupportedStatus(status int) int {
	switch {
	case 200 <= status && status <= 207, status == 226,
		300 <= status && status <= 305, status == 307,
		400 <= status && status <= 417, 422 <= status && status <= 424, status == 426,
		500 <= status && status <= 507, status == 510:
		return status
	case status == http.StatusTooManyRequests:
		return http.StatusServiceUnavailable // the other status that goes with Retry-After
	case status == statusTLSError:
		return http.StatusBadGateway
	case status >= http.StatusInternalServerError:
		return http.StatusInternalServerError
	default:
		return http.StatusBadRequest
	}
}

// statusTLSError is the status of error NET-003. It is nginx's "SSL certificate error".
const statusTLSError = 495
