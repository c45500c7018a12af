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
	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/util/taskgroup"
)

// relayRoot is the route on Orthanc's own port at which the Python plugin accepted requests for its
// DICOMweb servers. The relay serves this route so that existing scripts keep working. Orthanc's
// DICOMweb plugin never uses it; see config.Orthanc.TakenOver.
const relayRoot = "/oauth-dicom-web/servers/"

// callerOrigin is the kind of caller that has made a relay request. Orthanc gives a script the raw
// bytes of a response, whereas an HTTP client decodes them according to the headers.
type callerOrigin int

const (
	originUnknown callerOrigin = iota
	originNetwork              // an HTTP client
	originScript               // Lua, Python or another plugin, inside Orthanc
)

// relayRequest is a request for a path below relayRoot.
type relayRequest struct {
	restRequest
	origin        callerOrigin
	contentLength int64 // -1 if it is not known in advance
}

// newRelayRequest determines the origin and the content length of a request. FromNetwork is true if
// Orthanc's HTTP server is known to have received it. False proves nothing, because requests with
// one of Orthanc's own bearer tokens bypass the request filter that sets the flag. Every HTTP
// client sends a Host header, though, so a request without one comes from a script.
func newRelayRequest(c restRequest, fromNetwork bool) relayRequest {
	call := relayRequest{restRequest: c, origin: originScript, contentLength: -1}
	for _, h := range c.header {
		switch strings.ToLower(h.key) {
		case "host":
			call.origin = originUnknown
		case "content-length":
			if n, err := strconv.ParseInt(h.value, 10, 64); err == nil && n >= 0 {
				call.contentLength = n
			}
		}
	}
	if fromNetwork {
		call.origin = originNetwork
	}
	return call
}

// relayWithoutBody serves a request that has no body. It returns false if the response was
// truncated after streaming had begun. Orthanc then has to fail the call.
func (p *plugin) relayWithoutBody(c relayRequest, out responseSink) bool {
	w := newRelayWriter(c, p.log)
	w.setSink(out)
	p.forwardToProxy(c, nil, w)
	return w.finish()
}

// forwardToProxy passes a request to the proxy's handler. Body is nil if the request has none.
func (p *plugin) forwardToProxy(c relayRequest, body io.ReadCloser, w *relayWriter) {
	defer func() {
		v := recover()
		if err, _ := v.(error); v != nil && !errors.Is(err, http.ErrAbortHandler) {
			p.log.Error("internal error during a transfer; please report this bug", "in", "relay", "panic", taskgroup.DescribePanic(v), "stack", string(debug.Stack()))
		}
		w.aborted = v != nil
	}()
	req, server, err := p.newProxyRequest(c)
	if err != nil {
		w.failure = badRequest("the request is malformed", "check its method and path")
		return
	}
	if req.Method == http.MethodDelete && p.lacksHasDelete(server) {
		w.failure = badRequest("deletion is not enabled for this server", `if scripts are meant to delete in its archive, set "HasDelete": true on the server`)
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
	p.setBody(req, server, readCloser{content, body}, c.contentLength)
	p.node.Data().ServeHTTP(w, req)
}

// lacksHasDelete reports whether a server is configured without HasDelete, so that Orthanc's own route would not
// delete in its archive either. The proxy rejects the name of an unknown server.
func (p *plugin) lacksHasDelete(server string) bool {
	return slices.ContainsFunc(p.node.Servers(), func(s config.Server) bool {
		hasDelete := s.DICOMweb.HasDelete != nil && *s.DICOMweb.HasDelete
		return s.Name == server && !hasDelete
	})
}

// newProxyRequest returns the request for the proxy, without a body, and the name of its server.
func (p *plugin) newProxyRequest(c relayRequest) (req *http.Request, server string, err error) {
	if req, err = c.toHTTPRequest(p.tasks.Context()); err != nil {
		return nil, "", err
	}
	path := strings.TrimPrefix(c.path, relayRoot)
	if before, query, found := strings.Cut(path, "?"); found && c.origin == originScript {
		// Orthanc parses the query only for GET. For other methods it drops an HTTP client's query,
		// and leaves a script's query in the path.
		path, req.URL.RawQuery = before, query
	}
	req.URL.RawQuery = escapeQuery(req.URL.RawQuery, "%+&=;")
	server, rest, _ := strings.Cut(path, "/")
	if rest == "stow" {
		rest = "studies"
	}
	req.URL.Path, req.RequestURI = "/"+server+"/"+rest, ""
	// Orthanc compresses responses itself, even those that are compressed already, and a script
	// could not decompress them.
	req.Header.Del("Accept-Encoding")
	req.SetBasicAuth(p.credentials.user, p.credentials.password)
	return req, server, nil
}

// encodeQuery re-encodes a query that Orthanc has decoded. Otherwise the archive would read a "+"
// as a space, and decode a "%" a second time.
func (r *relayRequest) encodeQuery() {
	for i, p := range r.query {
		r.query[i] = keyValue{escapeQuery(p.key, ""), escapeQuery(p.value, "=")}
	}
}

// escapeQuery percent-encodes all bytes except those in keep and those without a special meaning in
// a query. Unlike url.QueryEscape, it leaves the wildcards and lists of QIDO-RS unchanged.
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

func badRequest(message, hint string) *problem.Problem {
	return problem.CallerError(http.StatusBadRequest, problem.CodeRequest, message, hint)
}

func orthancStopping() *problem.Problem {
	return problem.CallerError(http.StatusServiceUnavailable, problem.CodeRequest, "Orthanc is stopping", "send the request again later")
}

// relayUpload is a request whose body Orthanc delivers in chunks. Orthanc accepts the response only
// after the last chunk.
type relayUpload struct {
	body     *io.PipeWriter
	response *relayWriter
	done     chan struct{} // closed when the data path has returned
}

// beginUpload starts to forward a request that has a body.
func (p *plugin) beginUpload(c relayRequest) *relayUpload {
	r, w := io.Pipe()
	u := &relayUpload{body: w, response: newRelayWriter(c, p.log), done: make(chan struct{})}
	end := func() {
		r.Close() //nolint:errcheck // Closing a pipe cannot fail.
		close(u.done)
	}
	started := p.tasks.Go("upload", func(ctx context.Context) {
		defer end()
		defer context.AfterFunc(ctx, u.cancel)() // A caller that stalls must not hold up the stop.
		p.forwardToProxy(c, r, u.response)
	})
	if !started {
		u.response.failure = orthancStopping()
		end()
	}
	return u
}

// addChunk forwards the next chunk of the body and does not retain it. If the proxy has responded
// early, the remaining chunks are dropped, because Orthanc cannot respond before the last chunk.
func (u *relayUpload) addChunk(piece []byte) {
	if len(piece) > 0 {
		_, _ = u.body.Write(piece)
	}
}

// finish ends the body and sends the response. Its result means the same as that of
// relayWithoutBody.
func (u *relayUpload) finish(out responseSink) bool {
	u.response.setSink(out)
	u.body.Close() //nolint:errcheck // Closing a pipe cannot fail.
	<-u.done
	return u.response.finish()
}

// cancel aborts an incomplete upload. After finish it does nothing.
func (u *relayUpload) cancel() {
	u.body.CloseWithError(io.ErrUnexpectedEOF)
}
