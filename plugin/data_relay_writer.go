package main

import (
	"bytes"
	"fmt"
	"log/slog"
	"mime"
	"net/http"
	"strings"
	"sync/atomic"

	"orthanc-oauth/internal/app/node"
	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/reply"
)

// streamThreshold is how much of a response is buffered before streaming begins. A response that is
// truncated earlier becomes a proper error, and a small response keeps the caller's connection
// open.
const streamThreshold = 1 << 20

// responseSink delivers one response to Orthanc's caller: either whole with sendResponse, or with
// beginStream followed by calls of sendChunk.
type responseSink interface {
	sendResponse(a restResponse)
	canStream() bool
	// beginStream starts a response with status 200. Orthanc adds neither a Content-Length nor
	// chunked encoding to it.
	beginStream(header http.Header) error
	sendChunk(piece []byte) error
}

// relayWriter is the http.ResponseWriter for relay requests. It streams a large response if the
// caller would be able to detect truncation. Otherwise it buffers the response, up to
// maxResponseBytes.
type relayWriter struct {
	responseRecorder
	log    *slog.Logger
	origin callerOrigin
	method string
	sink   atomic.Pointer[responseSink] // nil while Orthanc is still receiving the request

	stream    responseSink // nil until streaming has begun
	chunked   bool         // the stream uses chunked transfer encoding
	chunk     []byte
	multipart truncationDetector

	aborted bool             // the handler aborted the response
	failure *problem.Problem // if set, replaces the response
}

func newRelayWriter(c relayRequest, log *slog.Logger) *relayWriter {
	return &relayWriter{header: http.Header{}, log: log, origin: c.origin, method: c.method}
}

// setSink sets the destination of the response. It may be called while another goroutine writes.
func (w *relayWriter) setSink(out responseSink) { w.sink.Store(&out) }

// Flush implements http.Flusher, which the proxy needs for responses of unknown length. There is
// nothing to do: a stream has no buffer, and a buffered response is sent only when it is complete.
func (w *relayWriter) Flush() {}

// Write implements http.ResponseWriter.
func (w *relayWriter) Write(piece []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	w.multipart.observe(piece)
	if w.stream == nil && w.body.Len()+len(piece) > streamThreshold && w.canStream() {
		if err := w.beginStream(); err != nil {
			return 0, err
		}
	}
	if w.stream != nil {
		if err := w.writeStream(piece); err != nil {
			return 0, err
		}
		return len(piece), nil
	}
	n, err := w.responseRecorder.Write(piece)
	if err != nil {
		w.failure = problem.CallerError(http.StatusBadGateway, problem.CodeRequest,
			fmt.Sprintf("the archive's response (status %d) is larger than %d MiB; this address forwards larger responses only with status 200 and Orthanc 1.12.6 or newer", w.status, maxResponseBytes>>20),
			"request fewer images at a time, or use Orthanc's own route /dicom-web/servers/NAME/get")
	}
	return n, err
}

// finish sends the rest of the response. It returns false if a streamed response is incomplete.
func (w *relayWriter) finish() bool {
	w.WriteHeader(http.StatusOK)
	// An archive may end a response of unknown length by closing the connection, as Orthanc does.
	// Then only the content shows whether the response is complete.
	complete := !w.aborted && (w.hasLength() || !w.multipart.isTruncated(w.sentHeader.Get("Content-Type")))
	if !complete && w.failure == nil {
		w.failure = problem.CallerError(http.StatusBadGateway, problem.CodeConnection,
			"the archive's response was cut off", "repeat the request; after an upload, the archive may have stored the images already")
	}
	if w.failure != nil {
		logRelayFailure(w.log, w.failure.Message, strings.Join(w.failure.Hints, "; "))
	}
	if w.stream == nil {
		(*w.sink.Load()).sendResponse(w.bufferedResponse())
		return true
	}
	if w.failure != nil {
		return false
	}
	return !w.chunked || w.stream.sendChunk([]byte("0\r\n\r\n")) == nil
}

func (w *relayWriter) hasLength() bool { return w.sentHeader.Get("Content-Length") != "" }

// canStream reports whether the response can be streamed. Without a Content-Length, an HTTP client
// needs chunked encoding to detect truncation, whereas a script must get the raw bytes. In that
// case the origin has to be known.
func (w *relayWriter) canStream() bool {
	out := w.sink.Load()
	return out != nil && (*out).canStream() && w.status == http.StatusOK && (w.hasLength() || w.origin != originUnknown)
}

func (w *relayWriter) beginStream() error {
	header := w.sentHeader.Clone()
	if header.Get("Content-Type") == "" {
		header.Set("Content-Type", http.DetectContentType(w.body.Bytes()))
	}
	if w.chunked = !w.hasLength() && w.origin == originNetwork; w.chunked {
		header.Set("Transfer-Encoding", "chunked")
	}
	w.stream = *w.sink.Load()
	if err := w.stream.beginStream(header); err != nil {
		return err
	}
	buffered := w.body.Bytes()
	w.body = bytes.Buffer{}
	return w.writeStream(buffered)
}

func (w *relayWriter) writeStream(piece []byte) error {
	if len(piece) == 0 {
		return nil // An empty chunk would end the response.
	}
	if w.chunked {
		w.chunk = fmt.Appendf(w.chunk[:0], "%x\r\n", len(piece))
		w.chunk = append(append(w.chunk, piece...), "\r\n"...)
		piece = w.chunk
	}
	err := w.stream.sendChunk(piece)
	if err != nil {
		w.failure = badRequest("the caller closed the connection before the end of the response", "no action is needed if the caller cancelled the request")
	}
	return err
}

func (w *relayWriter) bufferedResponse() restResponse {
	if w.failure != nil {
		rec := &responseRecorder{header: http.Header{}}
		reply.Fail(rec, node.Version, "", w.failure)
		return rec.toResponse()
	}
	a := w.toResponse()
	// Orthanc reports every status but 200 to a script as a failure, even if the request has
	// succeeded. Status 202 remains a failure: for an upload it means that images may be missing.
	if w.origin == originScript && w.method != http.MethodGet && (a.status == http.StatusCreated || a.status == http.StatusNoContent) {
		a.status = http.StatusOK
	}
	if w.origin == originScript && a.status != http.StatusOK && a.status != http.StatusNoContent {
		logRelayFailure(w.log, fmt.Sprintf("a script's request failed with HTTP status %d", w.status), "check the server's name and the path, and see orthanc-oauth failures")
	}
	return a
}

// logRelayFailure logs why a request failed, because a script only learns that it failed.
func logRelayFailure(log *slog.Logger, cause, hint string) {
	log.Warn("a request to /oauth-dicom-web/ failed", "cause", cause, "hint", hint)
}

// multipartEdgeBytes is how much of each end of a body is searched for a delimiter. A boundary has
// at most 70 characters, and archives put no more than a line break before the first delimiter or
// after the last.
const multipartEdgeBytes = 1 << 10

// truncationDetector keeps both ends of a body, to detect a truncated multipart body.
type truncationDetector struct{ head, tail []byte }

func (d *truncationDetector) observe(piece []byte) {
	d.head = append(d.head, piece[:min(len(piece), multipartEdgeBytes-len(d.head))]...)
	d.tail = append(d.tail, piece[max(0, len(piece)-multipartEdgeBytes):]...)
	d.tail = append(d.tail[:0], d.tail[max(0, len(d.tail)-multipartEdgeBytes):]...)
}

// isTruncated reports whether the body has an opening delimiter and no closing one (RFC 2046,
// 5.1.1).
func (d *truncationDetector) isTruncated(contentType string) bool {
	boundary := boundaryOf(contentType)
	return boundary != "" && bytes.Contains(d.head, []byte("--"+boundary)) && !bytes.Contains(d.tail, []byte("--"+boundary+"--"))
}

// boundaryOf returns the boundary of a multipart type, or "". It parses each parameter separately,
// because DICOMweb servers often leave out the quotes in type="application/dicom".
func boundaryOf(contentType string) string {
	for parameter := range strings.SplitSeq(contentType, ";") {
		if _, params, err := mime.ParseMediaType("multipart/related;" + parameter); err == nil && params["boundary"] != "" {
			return params["boundary"]
		}
	}
	return ""
}
