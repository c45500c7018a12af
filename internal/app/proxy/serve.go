package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime/debug"
	"strconv"
	"time"

	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/app/reply"
	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/netx/httpserver"
	"orthanc-oauth/internal/util/requestid"
	"orthanc-oauth/internal/util/taskgroup"
)

// ServeHTTP implements http.Handler.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rec := &reply.Recorder{ResponseWriter: w}
	t := &transfer{id: requestid.Of(r.Header.Get(requestid.Header)), endpoint: "rejected", metrics: p.cfg.Metrics}
	start := time.Now()
	defer func() {
		t.free()
		if v := recover(); v != nil {
			p.recovered(rec, t, v)
		}
		p.note(rec, r, t, time.Since(start))
		if t.result == "aborted" {
			// The header is out and the body broke off: only a cut connection
			// tells the caller so. net/http takes this panic for just that.
			panic(http.ErrAbortHandler)
		}
	}()
	p.serve(rec, r, t)
}

// recovered keeps a panic from the host.
func (p *Proxy) recovered(rec *reply.Recorder, t *transfer, v any) {
	p.cfg.Log.Error("panic on the data path", "request", t.id.String(), "server", t.server, "panic", fmt.Sprint(v), "stack", string(debug.Stack()))
	if rec.Status != 0 {
		t.result = "aborted"
		return
	}
	p.reject(rec, t, &problem.Trouble{Code: problem.CodeInternal, Result: "panic"})
}

func (p *Proxy) serve(w http.ResponseWriter, r *http.Request, t *transfer) {
	if f := p.authorize(w, r); f != nil {
		if r.Header.Get("Authorization") != "" { // else it asks which ones are wanted
			p.refused.Note(p.cfg.Log, r, f.Text())
		}
		p.reject(w, t, f)
		return
	}
	leave, ok := p.life.Enter("request")
	if !ok {
		p.reject(w, t, cancelledBy(errClosing))
		return
	}
	defer leave()
	if f := p.route(r, t); f != nil {
		p.reject(w, t, f)
		return
	}
	p.cfg.Metrics.active.Inc()
	defer p.cfg.Metrics.active.Dec()

	ctx, cancel := context.WithCancelCause(requestid.With(r.Context(), &t.id))
	defer cancel(nil)
	defer context.AfterFunc(p.life.Context(), func() { cancel(errClosing) })()
	settle := func() {}
	if r.ContentLength != 0 {
		// Else net/http reads on before it writes, and an answer that comes early
		// waits for a caller that is not sending.
		http.NewResponseController(w).EnableFullDuplex() //nolint:errcheck // other hosts have none
		stopped := make(chan struct{})
		goOn := context.AfterFunc(ctx, func() {
			defer close(stopped)
			p.stopReading(w)
		})
		defer goOn()
		settle = func() {
			if !goOn() {
				<-stopped // or it would cut linger short
			}
		}
	}
	t.dog = newWatchdog(cmp.Or(t.up.Silence, p.cfg.IdleTimeout), func() { cancel(t.stalled()) })
	if limit := t.up.Timeout; limit > 0 {
		// A little before the caller gives up, who would be told nothing: and while the
		// archive takes no more of an upload, nobody here notices that the caller has gone.
		limit -= min(limit/20, time.Second)
		t.until = time.Now().Add(limit)
		defer time.AfterFunc(limit, func() { cancel(errLate) }).Stop()
	}
	p.forward(ctx, w, r, t)
	settle()
	t.linger(w, r.Body)
}

// stopReading ends a read of the caller's body that is under way: http.Transport waits for
// it, also after its request was cancelled, and a caller may never send the rest.
func (p *Proxy) stopReading(w http.ResponseWriter) {
	defer taskgroup.Recover(p.cfg.Log, "end of an upload")
	http.NewResponseController(w).SetReadDeadline(time.Now()) //nolint:errcheck // other hosts have none
}

// forward sends a request to its server, and passes on what comes back.
func (p *Proxy) forward(ctx context.Context, w http.ResponseWriter, r *http.Request, t *transfer) {
	early := newInterim(w, r)
	resp, err := t.up.send(ctx, r, t, early)
	early.over()
	if err != nil {
		p.reject(w, t, sendFailure(ctx, err))
		return
	}
	defer resp.Body.Close()
	if set := t.up.cookies.homeward(resp.Header["Set-Cookie"], httpauth.IsSecure(r)); len(set) > 0 {
		w.Header()["Set-Cookie"] = set
	}
	if err := passOn(w, resp, p.pool); err != nil {
		t.result = "aborted" // the answer ended before it was whole
	}
}

// authorize checks the caller's credentials, which end here.
func (p *Proxy) authorize(w http.ResponseWriter, r *http.Request) *problem.Trouble {
	err := p.cfg.Authorize(r)
	switch {
	case err == nil:
		httpserver.Trust(r)
		return nil
	case errors.Is(err, httpauth.ErrBusy):
		f := problem.Own(http.StatusServiceUnavailable, problem.CodeRequest, err.Error(), "send the request again")
		f.RetryAfter, f.Result = time.Second, "busy"
		return f
	case p.cfg.Realm != "":
		return p.challenge(w, r)
	}
	f := problem.Own(http.StatusForbidden, problem.CodeCredentials, "this address serves only the Orthanc that it belongs to", "send requests to Orthanc's own DICOMweb routes")
	f.Result = "forbidden"
	if r.Header.Get("Authorization") != "" {
		f.Message = "the request carries an Authorization header that is not this proxy's"
		f.Do = []string{
			"remove HttpHeaders.Authorization from the DICOMweb request: it overrides the password with which Orthanc is known here",
			"the access token for the remote server is added by this proxy",
		}
	}
	return f
}

// challenge asks the sidecar's own users for their password.
func (p *Proxy) challenge(w http.ResponseWriter, r *http.Request) *problem.Trouble {
	w.Header().Set("WWW-Authenticate", "Basic realm="+strconv.Quote(p.cfg.Realm)+`, charset="UTF-8"`)
	f := problem.Own(http.StatusUnauthorized, problem.CodeCredentials, "credentials are required", "send HTTP Basic credentials of a user in UsersFile")
	f.Result = "forbidden"
	switch _, _, basic := r.BasicAuth(); {
	case basic:
		f.Message = "no user of this sidecar has this name and password"
		f.Do = []string{"check the user and the password against UsersFile", "the access token for the remote server is added by this proxy"}
	case r.Header.Get("Authorization") != "":
		f.Message = "this sidecar takes HTTP Basic credentials and no others"
	}
	return f
}

// route finds the server and what the request becomes there.
func (p *Proxy) route(r *http.Request, t *transfer) *problem.Trouble {
	if r.Method == http.MethodTrace || r.Method == http.MethodConnect {
		// TRACE would echo the token to the caller.
		return rejected(http.StatusMethodNotAllowed, "method "+r.Method+" is not allowed", "DICOMweb needs neither TRACE nor CONNECT")
	}
	name, rest, err := splitPath(r.URL.EscapedPath())
	if err != nil {
		return rejected(http.StatusBadRequest, err.Error(), "check the path of the request")
	}
	up := (*p.upstreams.Load())[name]
	if up == nil {
		return rejected(http.StatusNotFound, "no server of this name is configured", "check the name against Servers; one with \"Enabled\": false counts as absent")
	}
	t.server, t.up, t.base = up.Name, up, up.URL
	t.target, err = joinURL(up.URL, rest, p.cfg.withoutTokens(r))
	t.operation = classifyOperation(r, t.base, t.target)
	if err != nil {
		return rejected(http.StatusBadRequest, "the path is not properly escaped", "check the path of the request")
	}
	return nil
}

func rejected(status int, message, hint string) *problem.Trouble {
	f := problem.Own(status, problem.CodeRequest, message, hint)
	f.Result = "rejected"
	return f
}

func cancelledBy(cause error) *problem.Trouble {
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(cause)
	return cancelled(ctx)
}

// reject answers with a failure and notes it.
func (p *Proxy) reject(w http.ResponseWriter, t *transfer, f *problem.Trouble) {
	t.result, t.failure = f.Result, f
	if t.upload != nil {
		w.Header().Set("Connection", "close") // the rest of the upload is not wanted
	}
	named := *f // f may be another's as well
	named.Request = t.id.String()
	reply.Fail(w, p.cfg.Version, t.server, &named)
	if p.life.Closed() { // the connection is cut as soon as this request has ended
		http.NewResponseController(w).Flush() //nolint:errcheck // other hosts have none
	}
}

func (p *Proxy) note(rec *reply.Recorder, r *http.Request, t *transfer, took time.Duration) {
	m := p.cfg.Metrics
	m.Replies.Count(r.Method, t.endpoint, rec.Status, took)
	if t.server == "" {
		return
	}
	if t.result == "" {
		t.result = "ok"
		if rec.Status >= http.StatusBadRequest {
			t.result = "remote_error"
		}
	}
	t.noteHealth()
	if one, failed := t.remember(r, rec.Status, took); failed {
		if t.result == "ok" {
			t.result = "remote_error" // instances are missing, whatever the status says
		}
		// Neither path nor query: they name patients.
		said := []any{"server", t.server}
		if one.ErrorCode != "" {
			said = append(said, "code", one.ErrorCode)
		}
		said = append(said, "cause", one.Cause, "request", one.Request, "result", t.result, "status", rec.Status, "remote_status", t.remote)
		if one.Detail != "" {
			said = append(said, "error", one.Detail)
		}
		p.cfg.Log.Warn("request failed", append(said, "hint", one.Do)...)
		p.addJob(t.up, one)
	} else if t.said != nil {
		t.up.failures.stored()
	}
	m.transfers.WithLabelValues(t.server, t.result).Inc()
	if t.remote != 0 {
		m.remote.WithLabelValues(t.server, strconv.Itoa(t.remote)).Inc()
	}
}
