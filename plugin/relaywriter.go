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
	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/app/reply"
)

// streamAfter is how much of an answer is buffered before it is streamed. An answer that breaks
// off earlier becomes a proper error, and a small one keeps the caller's connection open.
const streamAfter = 1 << 20

// outlet takes one answer for Orthanc's caller: either by send, or by begin and more.
type outlet interface {
	send(a restAnswer)
	canStream() bool
	// begin starts an answer with status 200. Orthanc adds neither a length nor chunks to it.
	begin(header http.Header) error
	more(piece []byte) error
}

// relayWriter is the http.ResponseWriter of the data path on Orthanc's port. It buffers an answer
// in memory, up to maxAnswer, unless it can stream it so that the caller would notice a break.
type relayWriter struct {
	recorder
	log    *slog.Logger
	origin origin
	method string
	outlet atomic.Pointer[outlet] // nil while Orthanc still receives the request

	stream    outlet // nil until streaming has begun
	chunked   bool   // the stream is in the chunked transfer coding
	chunk     []byte
	multipart multipartEnd

	aborted bool             // the answer broke off
	refusal *problem.Trouble // replaces the answer
}

func newRelayWriter(c relayCall, log *slog.Logger) *relayWriter {
	return &relayWriter{recorder: recorder{header: http.Header{}}, log: log, origin: c.origin, method: c.method}
}

// attach says where the answer goes. It may be called while another goroutine writes.
func (w *relayWriter) attach(out outlet) { w.outlet.Store(&out) }

// Flush implements http.Flusher, which the data path needs for answers of unknown length. There is
// nothing to do: a stream has no buffer, and a buffered answer has to wait for its end.
func (w *relayWriter) Flush() {}

// Write implements http.ResponseWriter.
func (w *relayWriter) Write(piece []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	w.multipart.observe(piece)
	if w.stream == nil && w.body.Len()+len(piece) > streamAfter && w.canStream() {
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
	n, err := w.recorder.Write(piece)
	if err != nil {
		w.refusal = problem.Own(http.StatusBadGateway, problem.CodeRequest,
			fmt.Sprintf("the archive's answer (status %d) is larger than %d MiB; this address passes on larger answers only with status 200 and Orthanc 1.12.6 or newer", w.status, maxAnswer>>20),
			"ask for less at a time, or use Orthanc's own route /dicom-web/servers/NAME/get")
	}
	return n, err
}

// finish sends what is left of the answer. It returns false if a stream has broken off.
func (w *relayWriter) finish() bool {
	w.WriteHeader(http.StatusOK)
	// An archive may end an answer of unknown length by closing the connection, as Orthanc does.
	// Then only the content shows whether it is complete.
	complete := !w.aborted && (w.hasLength() || !w.multipart.missing(w.sent.Get("Content-Type")))
	if !complete && w.refusal == nil {
		w.refusal = problem.Own(http.StatusBadGateway, problem.CodeConnection,
			"the archive's answer broke off before its end", "repeat the request; after an upload, the archive may have stored the images already")
	}
	if w.refusal != nil {
		logRelayFailure(w.log, w.refusal.Message, strings.Join(w.refusal.Do, "; "))
	}
	if w.stream == nil {
		(*w.outlet.Load()).send(w.bufferedAnswer())
		return true
	}
	if w.refusal != nil {
		return false
	}
	return !w.chunked || w.stream.more([]byte("0\r\n\r\n")) == nil
}

func (w *relayWriter) hasLength() bool { return w.sent.Get("Content-Length") != "" }

// canStream reports whether the answer can be streamed. Without a length, an HTTP client needs
// chunks to notice a break, and a script must not get them, so the origin has to be known.
func (w *relayWriter) canStream() bool {
	out := w.outlet.Load()
	return out != nil && (*out).canStream() && w.status == http.StatusOK && (w.hasLength() || w.origin != originUnknown)
}

func (w *relayWriter) beginStream() error {
	header := w.sent.Clone()
	if header.Get("Content-Type") == "" {
		header.Set("Content-Type", http.DetectContentType(w.body.Bytes()))
	}
	if w.chunked = !w.hasLength() && w.origin == originNetwork; w.chunked {
		header.Set("Transfer-Encoding", "chunked")
	}
	w.stream = *w.outlet.Load()
	if err := w.stream.begin(header); err != nil {
		return err
	}
	buffered := w.body.Bytes()
	w.body = bytes.Buffer{}
	return w.writeStream(buffered)
}

func (w *relayWriter) writeStream(piece []byte) error {
	if len(piece) == 0 {
		return nil // An empty chunk would end the answer.
	}
	if w.chunked {
		w.chunk = fmt.Appendf(w.chunk[:0], "%x\r\n", len(piece))
		w.chunk = append(append(w.chunk, piece...), "\r\n"...)
		piece = w.chunk
	}
	err := w.stream.more(piece)
	if err != nil {
		w.refusal = badRequest("the caller closed the connection before the end of the answer", "nothing, if the caller was cancelled")
	}
	return err
}

func (w *relayWriter) bufferedAnswer() restAnswer {
	if w.refusal != nil {
		rec := &recorder{header: http.Header{}}
		reply.Fail(rec, node.Version, "", w.refusal)
		return rec.answer()
	}
	a := w.answer()
	// Orthanc reports every status but 200 to a script as a failure, although the archive has done
	// what was asked. A 202 stays one: for an upload it means that images may be missing.
	if w.origin == originScript && w.method != http.MethodGet && (a.status == http.StatusCreated || a.status == http.StatusNoContent) {
		a.status = http.StatusOK
	}
	if w.origin == originScript && a.status != http.StatusOK && a.status != http.StatusNoContent {
		logRelayFailure(w.log, fmt.Sprintf("the answer to a script has status %d", w.status), "check the server's name and the path, and see orthanc-oauth failures")
	}
	return a
}

// logRelayFailure logs why a request failed. A script is told only that it did.
func logRelayFailure(log *slog.Logger, cause, hint string) {
	log.Warn("a request to /oauth-dicom-web/ failed", "cause", cause, "hint", hint)
}

// multipartEdge is how much of each end of a body is searched for a delimiter. A boundary has at
// most 70 characters, and archives put no more than a line break before the first or after the last.
const multipartEdge = 1 << 10

// multipartEnd keeps both ends of a body, to tell whether a multipart body was cut short.
type multipartEnd struct{ head, tail []byte }

func (m *multipartEnd) observe(piece []byte) {
	m.head = append(m.head, piece[:min(len(piece), multipartEdge-len(m.head))]...)
	m.tail = append(m.tail, piece[max(0, len(piece)-multipartEdge):]...)
	m.tail = append(m.tail[:0], m.tail[max(0, len(m.tail)-multipartEdge):]...)
}

// missing reports whether the body has an opening delimiter and no closing one (RFC 2046, 5.1.1).
func (m *multipartEnd) missing(contentType string) bool {
	boundary := boundaryOf(contentType)
	return boundary != "" && bytes.Contains(m.head, []byte("--"+boundary)) && !bytes.Contains(m.tail, []byte("--"+boundary+"--"))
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
