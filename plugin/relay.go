package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/util/taskgroup"
)

// relayRoot is where the Python plugin took requests for its DICOMweb servers, on
// Orthanc's own port. Scripts that were written for it go on; Orthanc's DICOMweb plugin
// never comes this way, see config.Orthanc.TakenOver.
const relayRoot = "/oauth-dicom-web/servers/"

// origin says who has called the relay. Orthanc gives a script the bytes of an answer as they
// are, whereas an HTTP client decodes them according to the headers.
type origin int

const (
	originUnknown origin = iota
	originNetwork        // an HTTP client
	originScript         // Lua, Python or another plugin, inside Orthanc
)

// relayCall is a request for relayRoot.
type relayCall struct {
	restCall
	origin origin
	length int64 // of the body; -1 if it is not known in advance
}

// newRelayCall classifies a request. FromNetwork is true if Orthanc's HTTP server is known to
// have received it. The opposite is not certain: Orthanc hides requests that carry one of its own
// bearer tokens from the filter that tells. But every HTTP client sends a Host header.
func newRelayCall(c restCall, fromNetwork bool) relayCall {
	call := relayCall{restCall: c, origin: originScript, length: -1}
	for _, h := range c.header {
		switch strings.ToLower(h.key) {
		case "host":
			call.origin = originUnknown
		case "content-length":
			if n, err := strconv.ParseInt(h.value, 10, 64); err == nil && n >= 0 {
				call.length = n
			}
		}
	}
	if fromNetwork {
		call.origin = originNetwork
	}
	return call
}

// relay serves a request without a body. It returns false if the answer broke off after its
// beginning had been sent. Orthanc then has to fail the call.
func (p *plugin) relay(c relayCall, out outlet) bool {
	w := newRelayWriter(c, p.log)
	w.attach(out)
	p.forward(c, nil, w)
	return w.finish()
}

// forward sends a request down the data path. Body is nil if the request has none.
func (p *plugin) forward(c relayCall, body io.ReadCloser, w *relayWriter) {
	defer func() {
		v := recover()
		if err, _ := v.(error); v != nil && !errors.Is(err, http.ErrAbortHandler) {
			p.log.Error("internal error", "in", "relay", "panic", taskgroup.Panic(v), "stack", string(debug.Stack()))
		}
		w.aborted = v != nil
	}()
	req, server, err := p.relayRequest(c)
	if err != nil {
		w.refusal = badRequest("the request is malformed", "check its method and path")
		return
	}
	if body == nil {
		p.node.Data().ServeHTTP(w, req)
		return
	}
	content := bufio.NewReader(body)
	if req.URL.Path == "/"+server+"/studies" && isResourceList(req.Header.Get("Content-Type"), content) {
		p.sendResources(req, server, content, w)
		return
	}
	p.setBody(req, server, readCloser{content, body}, c.length)
	p.node.Data().ServeHTTP(w, req)
}

// relayRequest returns the request for the data path, without a body, and the name of its server.
func (p *plugin) relayRequest(c relayCall) (req *http.Request, server string, err error) {
	if req, err = c.request(p.life.Context()); err != nil {
		return nil, "", err
	}
	path := strings.TrimPrefix(c.path, relayRoot)
	if before, query, found := strings.Cut(path, "?"); found && c.origin == originScript {
		// Orthanc parses the query only for GET. For other methods it drops that of an HTTP
		// client, and leaves that of a script in the path.
		path, req.URL.RawQuery = before, query
	}
	req.URL.RawQuery = escapeQuery(req.URL.RawQuery, "%+&=;")
	server, rest, _ := strings.Cut(path, "/")
	if rest == "stow" {
		rest = "studies"
	}
	req.URL.Path, req.RequestURI = "/"+server+"/"+rest, ""
	// Orthanc compresses answers itself, even those that are compressed already, and a script
	// could not decompress one.
	req.Header.Del("Accept-Encoding")
	req.SetBasicAuth(p.credentials.user, p.credentials.password)
	return req, server, nil
}

// encodeQuery undoes the decoding of an Orthanc that decodes the query of an HTTP client.
// Otherwise the archive would take a "+" for a space, and decode a "%" once more.
func (c *relayCall) encodeQuery() {
	for i, p := range c.query {
		c.query[i] = pair{escapeQuery(p.key, ""), escapeQuery(p.value, "=")}
	}
}

// escapeQuery percent-encodes all bytes except those in keep and those that stand for themselves
// in a query. Unlike url.QueryEscape it leaves the wildcards and lists of QIDO-RS as they are.
func escapeQuery(text, keep string) string {
	var b strings.Builder
	for _, c := range []byte(text) {
		alphanumeric := '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
		if alphanumeric || strings.IndexByte("-._~!$'()*,/:?@"+keep, c) >= 0 {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	return b.String()
}

// setBody gives a request its body. Like Orthanc's own uploads it is sent in chunks, unless the
// server has "ChunkedTransfers": false and the length is known.
func (p *plugin) setBody(req *http.Request, server string, body io.ReadCloser, length int64) {
	refusesChunks := func(s config.Server) bool {
		return s.Name == server && s.DICOMweb.ChunkedTransfers != nil && !*s.DICOMweb.ChunkedTransfers
	}
	req.Header.Del("Content-Length")
	req.Body, req.GetBody, req.ContentLength = body, nil, -1
	if slices.ContainsFunc(p.node.Servers(), refusesChunks) {
		req.ContentLength = length
	}
}

type readCloser struct {
	io.Reader
	io.Closer
}

func badRequest(message, do string) *problem.Trouble {
	return problem.Own(http.StatusBadRequest, problem.CodeRequest, message, do)
}

func orthancStopping() *problem.Trouble {
	return problem.Own(http.StatusServiceUnavailable, problem.CodeRequest, "Orthanc is stopping", "send the request again later")
}

// upload is a request whose body Orthanc hands over in pieces, and whose answer it takes
// after the last.
type upload struct {
	body   *io.PipeWriter
	answer *relayWriter
	done   chan struct{} // closed when the data path has returned
}

// upload begins a request with a body.
func (p *plugin) upload(c relayCall) *upload {
	r, w := io.Pipe()
	u := &upload{body: w, answer: newRelayWriter(c, p.log), done: make(chan struct{})}
	end := func() {
		r.Close() //nolint:errcheck // has none
		close(u.done)
	}
	begun := p.life.Go("upload", func(ctx context.Context) {
		defer end()
		defer context.AfterFunc(ctx, u.cancel)() // A caller that stalls must not hold up the stop.
		p.forward(c, r, u.answer)
	})
	if !begun {
		u.answer.refusal = orthancStopping()
		end()
	}
	return u
}

// add takes the next piece, and does not keep it. What comes after an early answer is dropped:
// Orthanc gives no answer before the last piece.
func (u *upload) add(piece []byte) {
	if len(piece) > 0 {
		_, _ = u.body.Write(piece)
	}
}

// end follows the last piece and sends the answer. Its result is that of relay.
func (u *upload) end(out outlet) bool {
	u.answer.attach(out)
	u.body.Close() //nolint:errcheck // has none
	<-u.done
	return u.answer.finish()
}

// cancel ends an upload that broke off. After end it does nothing.
func (u *upload) cancel() {
	u.body.CloseWithError(io.ErrUnexpectedEOF)
}
