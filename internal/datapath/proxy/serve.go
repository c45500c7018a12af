package proxy

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"runtime/debug"
	"strconv"
	"sync"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/reply"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/netx/httpserver"
	"orthanc-oauth/internal/util/requestid"
	"orthanc-oauth/internal/util/taskgroup"
)

// ServeHTTP implements http.Handler.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rec := &reply.Recorder{ResponseWriter: w}
	t := &transfer{id: requestid.ParseOrNew(r.Header.Get(requestid.Header)), endpoint: "rejected", metrics: p.cfg.Metrics}
	start := time.Now()
	defer func() {
		t.release()
		if v := recover(); v != nil {
			p.handlePanic(rec, t, v)
		}
		p.report(rec, r, t, time.Since(start))
		if t.result == problem.ResultAborted {
			// The header has been sent, so only a closed connection can tell the caller that the
			// body is incomplete. This panic makes net/http close it.
			panic(http.ErrAbortHandler)
		}
	}()
	p.serve(rec, r, t)
}

// handlePanic logs a recovered panic and fails the request, so that the panic does not reach the
// host process.
func (p *Proxy) handlePanic(rec *reply.Recorder, t *transfer, v any) {
	p.cfg.Log.Error("internal error during a transfer; please report this bug", "request", t.id.String(), "server", t.server, "panic", taskgroup.DescribePanic(v), "stack", string(debug.Stack()))
	if rec.Status != 0 {
		t.result = problem.ResultAborted
		return
	}
	p.respondWithProblem(rec, t, &problem.Problem{Code: problem.CodeInternal, Result: problem.ResultPanic})
}

func (p *Proxy) serve(w http.ResponseWriter, r *http.Request, t *transfer) {
	if f := p.authorize(w, r); f != nil {
		if r.Header.Get("Authorization") != "" { // A request without credentials only asks for the challenge.
			p.denials.Record(p.cfg.Log, r, f.SafeMessage())
			p.noteDeniedJobUpload(r)
		}
		p.respondWithProblem(w, t, f)
		return
	}
	leave, ok := p.requests.Track("request")
	if !ok {
		p.respondWithProblem(w, t, problemForCancelCause(errClosing))
		return
	}
	defer leave()
	if f := p.resolveTarget(r, t); f != nil {
		p.respondWithProblem(w, t, f)
		return
	}
	if p.serveHolds(w, r, t) || p.serveRefusal(w, r, t) {
		return
	}
	p.cfg.Metrics.active.Inc()
	defer p.cfg.Metrics.active.Dec()

	ctx, cancel := context.WithCancelCause(requestid.NewContext(r.Context(), &t.id))
	defer cancel(nil)
	defer context.AfterFunc(p.requests.Context(), func() { cancel(errClosing) })()
	t.stopWatchingCancel = func() {}
	if r.ContentLength != 0 {
		// Without full duplex, net/http reads the rest of the body before it writes, so an early
		// response would wait for a caller that has stopped sending.
		http.NewResponseController(w).EnableFullDuplex() //nolint:errcheck // only net/http supports it
		stopped := make(chan struct{})
		unregister := context.AfterFunc(ctx, func() {
			defer close(stopped)
			p.interruptBodyRead(w)
		})
		defer unregister()
		t.stopWatchingCancel = sync.OnceFunc(func() {
			if !unregister() {
				<-stopped // Otherwise its read deadline could cut drainUpload short.
			}
		})
	}
	t.watchdog = idleWatchdog{timeout: cmp.Or(t.up.IdleTimeout, p.cfg.IdleTimeout), onTimeout: func() { cancel(t.stallCause()) }}
	if limit := t.up.Timeout; limit > 0 {
		// Fail shortly before the caller's own timeout, which would give the caller no explanation.
		// Also, while the archive is not reading an upload, the proxy cannot notice that the caller
		// has disconnected.
		limit -= min(limit/20, time.Second)
		t.callerDeadline = time.Now().Add(limit)
		defer time.AfterFunc(limit, func() { cancel(errServerTimeout) }).Stop()
	}
	if f := p.beginJobUpload(r, t, cancel); f != nil {
		p.respondWithProblem(w, t, f)
	} else {
		p.forward(ctx, w, r, t)
	}
	t.stopWatchingCancel()
	t.drainUpload(w, r.Body)
}

// interruptBodyRead ends a blocked read of the caller's body. http.Transport waits for that read
// even after its request was cancelled, and the caller may never send the rest.
func (p *Proxy) interruptBodyRead(w http.ResponseWriter) {
	defer taskgroup.Recover(p.cfg.Log, "end of an upload")
	http.NewResponseController(w).SetReadDeadline(time.Now()) //nolint:errcheck // only net/http supports it
}

// forward sends a request to its archive and copies the response to the caller.
func (p *Proxy) forward(ctx context.Context, w http.ResponseWriter, r *http.Request, t *transfer) {
	interim := newInterimRelay(w, r)
	resp, err := t.up.send(ctx, r, t, interim)
	interim.stop()
	if err != nil {
		f := sendProblem(ctx, err)
		p.readRest(w, r, t, nil)
		p.respondWithProblem(w, t, f)
		return
	}
	defer resp.Body.Close()
	if resp.StatusCode >= http.StatusBadRequest {
		t.credentials.redactErrorResponse(resp)
		p.readRest(w, r, t, resp)
	}
	if set := resp.Header["Set-Cookie"]; len(set) > 0 {
		w.Header()["Set-Cookie"] = t.up.cookies.rewriteSetCookie(set, httpauth.IsSecure(r))
	}
	if err := copyResponse(w, resp, p.pool); err != nil {
		t.result = problem.ResultAborted // The response was cut off after its header.
	}
}

// authorize checks the caller's credentials. It returns nil if they are valid.
func (p *Proxy) authorize(w http.ResponseWriter, r *http.Request) *problem.Problem {
	err := p.cfg.Authorize(r)
	switch {
	case err == nil:
		httpserver.Trust(r)
		return nil
	case errors.Is(err, httpauth.ErrBusy):
		f := problem.CallerError(http.StatusServiceUnavailable, problem.CodeRequest, err.Error(), "send the request again")
		f.RetryAfter, f.Result = time.Second, problem.ResultBusy
		return f
	case p.cfg.Realm != "":
		return p.requestBasicAuth(w, r)
	}
	f := problem.CallerError(http.StatusForbidden, problem.CodeCredentials, "this address accepts requests only from the Orthanc that runs this plugin", "send the request to Orthanc instead, for example to /dicom-web/servers/NAME/stow")
	f.Result = problem.ResultForbidden
	if r.Header.Get("Authorization") != "" {
		f.Message = "the plugin rejected the request because the request has its own Authorization header"
		f.Hints = []string{
			"remove HttpHeaders.Authorization from the DICOMweb request: it replaces the password that Orthanc uses for the plugin's proxy",
			"do not send an access token, because orthanc-oauth adds it",
		}
	}
	return f
}

// requestBasicAuth sets the challenge that asks a user of the sidecar for a password, and returns
// the problem for the 401 response.
func (p *Proxy) requestBasicAuth(w http.ResponseWriter, r *http.Request) *problem.Problem {
	w.Header().Set("WWW-Authenticate", "Basic realm="+strconv.Quote(p.cfg.Realm)+`, charset="UTF-8"`)
	f := problem.CallerError(http.StatusUnauthorized, problem.CodeCredentials, "the sidecar requires a user name and password", "send HTTP Basic credentials of a user in UsersFile")
	f.Result = problem.ResultForbidden
	switch _, _, basic := r.BasicAuth(); {
	case basic:
		f.Message = "the user name or the password is wrong"
		f.Hints = []string{"check the user and the password against UsersFile", "do not send an access token, because orthanc-oauth adds it"}
	case r.Header.Get("Authorization") != "":
		f.Message = "this sidecar accepts only HTTP Basic credentials"
	}
	return f
}

// resolveTarget validates the method and the path, and stores the archive, the target URL and the
// operation in t.
func (p *Proxy) resolveTarget(r *http.Request, t *transfer) *problem.Problem {
	if r.Method == http.MethodTrace || r.Method == http.MethodConnect {
		// TRACE would echo the token to the caller.
		return invalidRequestProblem(http.StatusMethodNotAllowed, "method "+r.Method+" is not allowed", "use a DICOMweb method, such as GET or POST")
	}
	name, rest, err := splitPath(r.URL.EscapedPath())
	if err != nil {
		return invalidRequestProblem(http.StatusBadRequest, err.Error(), "correct the URL in the program that sent the request")
	}
	up := (*p.upstreams.Load())[name]
	if up == nil {
		return invalidRequestProblem(http.StatusNotFound, "no server of this name is configured", "compare the name with Servers in the configuration; a server with \"Enabled\": false is ignored")
	}
	t.server, t.up, t.base = up.Name, up, up.URL
	t.credentials.upstream = &up.Upstream
	t.target, err = joinURL(up.URL, rest, p.cfg.queryWithoutTokens(r))
	t.operation = dicomweb.ClassifyOperation(r, t.base, t.target)
	if err != nil {
		return invalidRequestProblem(http.StatusBadRequest, "the request's path is not properly percent-encoded", "write a literal % in the path as %25")
	}
	return nil
}

// respondWithProblem sends an error response and stores the problem in t for the report.
func (p *Proxy) respondWithProblem(w http.ResponseWriter, t *transfer, f *problem.Problem) {
	t.result, t.failure = f.Result, f
	if t.upload != nil {
		w.Header().Set("Connection", "close") // The rest of the upload is not needed.
	}
	withID := *f // Other requests may share f.
	withID.RequestID = t.id.String()
	reply.Fail(w, p.cfg.Version, t.server, &withID)
	if p.requests.Closed() { // The connection is closed as soon as this request has ended.
		http.NewResponseController(w).Flush() //nolint:errcheck // only net/http supports it
	}
}
