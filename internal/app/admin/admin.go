// Package admin serves the admin routes below /dicomweb-oauth/, with which operators inspect and
// control an instance. It is a plain http.Handler that also authenticates callers, limits their
// rate and refuses cross-site requests.
//
// The package defines the JSON of the routes, but does not know how an instance is assembled:
// internal/app/node supplies a function for each route.
package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/url"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/time/rate"

	"orthanc-oauth/internal/app/admin/webui"
	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/app/proxy"
	"orthanc-oauth/internal/app/reply"
	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/netx/httpserver"
	"orthanc-oauth/internal/util/requestid"
)

// ErrUnknownServer is returned by the functions of Config for a server that is not configured.
var ErrUnknownServer = errors.New("unknown server")

// ErrUnknownJob is what Config.Resend returns for a job that is not waiting to be resent.
var ErrUnknownJob = errors.New("unknown job")

// Config supplies the data and the actions of the admin routes. If a function is nil, its route
// does not exist.
type Config struct {
	Version string

	Status     func(ctx context.Context) Status
	Servers    func(ctx context.Context) []ServerStatus
	Test       func(ctx context.Context, name string) (TestResult, error) // obtains a token
	Probe      func(ctx context.Context, name string) proxy.ArchiveResult // tries the token on the archive; may be nil
	Invalidate func(ctx context.Context, name string) (TestResult, error) // discards the token and obtains another
	ClearCache func(ctx context.Context) error
	Reload     func(ctx context.Context) (Reloaded, error) // its error is a *problem.Problem
	Resend     func(server, job string) (int, error)       // resends failed transfers; "" selects all servers or all jobs
	Cluster    func(ctx context.Context) ClusterStatus
	Failures   func(server string) (Failures, error) // "" selects all servers
	Doctor     func(ctx context.Context) (doctor.Report, error)
	Redacted   func() any // the effective configuration, without secrets
	Gatherer   prometheus.Gatherer

	// Auth guards every route except live and the login link. If it is nil, the host is responsible
	// for authentication.
	Operators *Operators
	// RateLimit, if not nil, returns how long a POST has to wait; see NewRateLimiter.
	Limit func(*http.Request) time.Duration
	// MaxWaiters is how many of the host's HTTP threads may wait in all routes together. It is 0
	// if the host has no fixed pool of threads.
	MaxWaiters int

	Metrics *reply.Metrics
	Log     *slog.Logger

	idleReason string // why only live, status and reload exist; see NewIdle
}

// The path prefixes of the routes. The alias comes from the Python plugin, and serves only status
// and metrics.
const (
	routePrefix = "/dicomweb-oauth/"
	aliasPrefix = "/plugins/oauth/"
)

// NoRoute is the error message for a path that matches no route.
const NoRoute = "no such route"

type adminHandler struct {
	cfg                 Config
	routes              map[string]route // by path below routePrefix
	rateLimitLog        rate.Sometimes   // limits the warnings about RateLimitRequests
	unloggedRateLimited atomic.Int64     // requests refused since the last warning
	denials             httpauth.Refusals
	threads             *threadBudget // It is nil if the host has no fixed pool of threads.
}

// route describes how one path is served.
type route struct {
	endpoint  string        // the metrics label; it contains no server or job name
	method    string        // GET, which includes HEAD, or POST
	public    bool          // the route needs no credentials
	waitSlots chan struct{} // a semaphore for waiting callers; nil if the route never waits
	remote    bool          // The route waits for a provider or an archive.
	serve     http.HandlerFunc
}

// maxWaitersPerRoute is how many callers may wait for the result of one route. A provider or an
// archive that hangs makes them wait for up to 15 s. In the plugin, threadBudget limits them
// further.
const maxWaitersPerRoute = 8

// New returns the handler for /dicomweb-oauth/ and its aliases. It responds with 404 to every other
// path.
func New(cfg Config) http.Handler {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Metrics == nil {
		cfg.Metrics, _ = reply.NewMetrics(nil)
	}
	a := &adminHandler{cfg: cfg, rateLimitLog: rate.Sometimes{Interval: time.Minute}}
	if cfg.MaxWaiters > 0 {
		a.threads = newThreadBudget(cfg.MaxWaiters)
	}
	a.routes = a.buildRoutes()
	return a
}

// Routes lists the routes of a handler that New has returned, in the form
// "POST /dicomweb-oauth/servers/{name}/test". Tests use it to find routes that they do not cover.
func Routes(handler http.Handler) (all []string) {
	placeholders := strings.NewReplacer("servers/*", "servers/{name}", "jobs/*", "jobs/{id}")
	for path, r := range handler.(*adminHandler).routes {
		all = append(all, r.method+" "+routePrefix+placeholders.Replace(path))
		if hasAlias(path) {
			all = append(all, r.method+" "+aliasPrefix+path)
		}
	}
	slices.Sort(all)
	return all
}

// hasAlias reports whether a route is also served below aliasPrefix.
func hasAlias(path string) bool { return path == "status" || path == "metrics" }

// buildRoutes returns the routes for which the configuration has functions.
func (a *adminHandler) buildRoutes() map[string]route {
	all, cfg := map[string]route{}, a.cfg
	add := func(enabled bool, path string, r route) {
		if enabled {
			all[path] = r
		}
	}
	readOnly := func(endpoint string, serve http.HandlerFunc) route {
		return route{endpoint: endpoint, method: http.MethodGet, serve: serve}
	}
	action := func(method, endpoint string, serve http.HandlerFunc) route {
		return route{endpoint: endpoint, method: method, waitSlots: make(chan struct{}, maxWaitersPerRoute), serve: serve}
	}
	remote := func(r route) route {
		r.remote = true
		return r
	}
	add(true, "live", route{endpoint: "live", method: http.MethodGet, public: true, serve: a.serveLive})
	add(cfg.Status != nil, "status", readOnly("status", a.serveStatus))
	add(cfg.Servers != nil, "servers", readOnly("servers", a.serveServers))
	add(cfg.Cluster != nil, "cluster", readOnly("cluster", a.serveCluster))
	add(cfg.Failures != nil, "failures", readOnly("failures", a.serveFailures))
	add(cfg.Redacted != nil, "configuration", readOnly("configuration", a.serveConfiguration))
	add(cfg.Gatherer != nil, "metrics", readOnly("metrics", promhttp.HandlerFor(cfg.Gatherer, promhttp.HandlerOpts{
		DisableCompression: true, // Orthanc buffers the responses of callbacks anyway.
		ErrorHandling:      promhttp.ContinueOnError,
	}).ServeHTTP))
	add(cfg.Doctor != nil, "doctor", remote(action(http.MethodGet, "doctor", a.serveDoctor)))
	add(cfg.ClearCache != nil, "cache/clear", action(http.MethodPost, "clear", a.serveClearCache))
	add(cfg.Reload != nil, "reload", action(http.MethodPost, "reload", a.serveReload))
	add(cfg.Resend != nil, "resend", action(http.MethodPost, "resend", a.serveResend))
	add(cfg.Resend != nil, "servers/*/resend", action(http.MethodPost, "resend", a.serveResend))
	add(cfg.Resend != nil, "jobs/*/resend", action(http.MethodPost, "resend", a.serveResend))
	add(cfg.Test != nil, "servers/*/test", remote(action(http.MethodPost, "test", a.tokenActionHandler(a.testTokenAndArchive))))
	add(cfg.Test != nil, "servers/*/token", remote(action(http.MethodPost, "token", a.tokenActionHandler(cfg.Test))))
	add(cfg.Invalidate != nil, "servers/*/invalidate", remote(action(http.MethodPost, "invalidate", a.tokenActionHandler(cfg.Invalidate))))
	add(cfg.Servers != nil, "ui", readOnly("ui", relativeRedirect("ui/index.html")))
	add(cfg.Servers != nil, "ui/ui/index.html", readOnly("ui", relativeRedirect("../index.html")))
	for _, file := range webui.Files() {
		add(cfg.Servers != nil, "ui/"+file, readOnly("ui", webui.Handler(file)))
	}
	// Browsers log in and out through these routes, unless the host authenticates them.
	add(cfg.Operators != nil, "ui/link", action(http.MethodPost, "link", a.serveLoginLink))
	add(cfg.Operators != nil, "ui/enter", route{endpoint: "enter", method: http.MethodGet, public: true, serve: a.serveLogin})
	add(cfg.Operators != nil, "ui/leave", action(http.MethodPost, "leave", a.serveLogout))
	return all
}

// NewIdle returns the handler for a plugin that is disabled or not configured. It serves only live,
// status and reload. Status, reload and the 404 of all other paths give the reason.
func NewIdle(version, reason string) http.Handler {
	return New(Config{
		Version: version,
		Status:  func(context.Context) Status { return Status{Status: Idle, Reasons: []string{reason}} },
		Reload: func(context.Context) (Reloaded, error) {
			return Reloaded{}, problem.Own(http.StatusConflict, problem.CodeRequest, "needs a restart: the plugin is idle, "+reason, hintRestart)
		},
		idleReason: reason,
	})
}

// hintRestart is the advice for an idle plugin.
const hintRestart = "restart Orthanc once the configuration is right"

func (a *adminHandler) noRouteProblem() *problem.Trouble {
	if a.cfg.idleReason != "" {
		return problem.Own(http.StatusNotFound, problem.CodeRequest, "the plugin is idle: "+a.cfg.idleReason, hintRestart)
	}
	return problem.Own(http.StatusNotFound, problem.CodeRequest, NoRoute, "GET "+routePrefix+"status tells how this instance is")
}

// ServeHTTP implements http.Handler.
func (a *adminHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rec := &reply.Recorder{ResponseWriter: w}
	start, endpoint := time.Now(), "other"
	defer func() {
		if v := recover(); v != nil {
			a.cfg.Log.Error("panic in an admin route", "endpoint", endpoint, "panic", fmt.Sprint(v), "stack", string(debug.Stack()))
			if rec.Status == 0 {
				a.respondWithProblem(rec, "", &problem.Trouble{Code: problem.CodeInternal})
			}
		}
		a.cfg.Metrics.Count(r.Method, endpoint, rec.Status, time.Since(start))
	}()
	found, selected, ok := a.findRoute(r.URL)
	if !ok {
		a.respondWithProblem(rec, "", a.noRouteProblem())
		return
	}
	endpoint = found.endpoint
	if f := a.checkRequest(rec, r, found); f != nil {
		if status := f.StatusCode(); status == http.StatusUnauthorized || status == http.StatusForbidden {
			a.denyAccess(rec, r, f)
		} else {
			a.respondWithProblem(rec, "", f)
		}
		return
	}
	if found.waitSlots != nil {
		if !a.startWaiting(found) {
			a.respondWithProblem(rec, "", tooManyWaitersProblem())
			return
		}
		defer a.stopWaiting(found)
	}
	if r.Method == http.MethodPost {
		id := requestid.Of(r.Header.Get(requestid.Header)) // All log lines that the request causes carry this ID.
		r = r.WithContext(requestid.With(r.Context(), &id))
		defer func() { a.logRequest(r, endpoint, selected.server, rec.Status) }()
	}
	r.SetPathValue("server", selected.server)
	r.SetPathValue("job", selected.job)
	if r.Method == http.MethodHead {
		found.serve(headResponseWriter{rec}, r)
		return
	}
	found.serve(rec, r)
}

// startWaiting reports whether one more caller may wait for a route. If so, the caller must
// call stopWaiting.
func (a *adminHandler) startWaiting(r route) bool {
	select {
	case r.waitSlots <- struct{}{}:
	default:
		return false
	}
	if a.threads != nil && !a.threads.tryAcquire(!r.remote) {
		<-r.waitSlots
		return false
	}
	return true
}

func (a *adminHandler) stopWaiting(r route) {
	if a.threads != nil {
		a.threads.release()
	}
	<-r.waitSlots
}

// pathSelection is the server or the job that a path names. A POST route must take its arguments
// from the path, because Orthanc drops the query string of every request except GET.
type pathSelection struct{ server, job string }

// findRoute returns the route for a URL, and the server or job that its path names.
func (a *adminHandler) findRoute(u *url.URL) (found route, selected pathSelection, ok bool) {
	path, hasPrefix := strings.CutPrefix(u.EscapedPath(), routePrefix)
	if !hasPrefix {
		path, hasPrefix = strings.CutPrefix(path, aliasPrefix)
		hasPrefix = hasPrefix && hasAlias(path)
	}
	if parts := strings.Split(path, "/"); len(parts) == 3 && (parts[0] == "servers" || parts[0] == "jobs") {
		name, _ := url.PathUnescape(parts[1]) // The name is "" if it is badly escaped.
		path, hasPrefix = parts[0]+"/*/"+parts[2], hasPrefix && name != ""
		if parts[0] == "servers" {
			selected.server = name
		} else {
			selected.job = name
		}
	}
	found, ok = a.routes[path]
	return found, selected, ok && hasPrefix
}

// checkRequest checks the method, the credentials and the rate limit. For routes that perform an
// action, it also refuses cross-site requests. It returns nil if the request may be served.
func (a *adminHandler) checkRequest(w http.ResponseWriter, r *http.Request, found route) *problem.Trouble {
	allow := []string{found.method}
	if found.method == http.MethodGet {
		allow = append(allow, http.MethodHead)
	}
	if !slices.Contains(allow, r.Method) {
		w.Header().Set("Allow", strings.Join(allow, ", "))
		return problem.Own(http.StatusMethodNotAllowed, problem.CodeRequest, "this route answers "+strings.Join(allow, " and ")+" only", "send "+allow[0])
	}
	if !found.public && a.cfg.Operators != nil {
		if !a.cfg.Operators.isAuthenticated(r) {
			w.Header().Set("WWW-Authenticate", `Bearer realm="orthanc-oauth"`)
			return problem.Own(http.StatusUnauthorized, problem.CodeCredentials, "the admin token is required", "send Authorization: Bearer with the token in AdminTokenFile; for a browser, orthanc-oauth ui prints a link")
		}
		httpserver.Trust(r)
	}
	var pause time.Duration
	if r.Method == http.MethodPost && a.cfg.Limit != nil {
		pause = a.cfg.Limit(r)
	}
	if pause > 0 {
		a.unloggedRateLimited.Add(1)
		a.rateLimitLog.Do(func() {
			a.cfg.Log.Warn("too many POST requests; RateLimitRequests is reached", "endpoint", found.endpoint, "refused", a.unloggedRateLimited.Swap(0))
		})
		f := problem.Own(http.StatusTooManyRequests, problem.CodeRequest, "too many requests", "RateLimitRequests is reached; wait, or raise it")
		f.RetryAfter = pause
		return f
	}
	if found.waitSlots == nil {
		return nil
	}
	if f := checkCrossSite(r); f != nil || found.method != http.MethodPost {
		return f
	}
	return checkBody(w, r)
}

// logRequest writes the audit line for a POST request.
func (a *adminHandler) logRequest(r *http.Request, endpoint, server string, status int) {
	if status == http.StatusNotFound {
		server = "" // The name is not configured, so it is arbitrary input.
	}
	requestid.Log(r.Context(), a.cfg.Log).Info("admin request", "event", "admin_request", "method", r.Method, "endpoint", endpoint,
		"server", server, "user", httpauth.User(r), "address", httpauth.Address(r), "status", status)
}

// serveLive reports that the process is running, regardless of the identity provider. An
// orchestrator that restarted the fleet during a provider's outage would make the outage worse.
func (a *adminHandler) serveLive(w http.ResponseWriter, _ *http.Request) {
	state := "alive"
	if a.cfg.idleReason != "" {
		state = string(Idle)
	}
	a.respondOK(w, map[string]string{"status": state})
}

func (a *adminHandler) serveStatus(w http.ResponseWriter, r *http.Request) {
	s := a.cfg.Status(r.Context())
	s.Session = a.cfg.Operators != nil && a.cfg.Operators.inSession(r)
	code := http.StatusOK
	if s.Status == Unhealthy && !r.URL.Query().Has("quiet") { // The web page uses "quiet", because browsers log each 503 as an error.
		code = http.StatusServiceUnavailable
	}
	reply.JSON(w, a.cfg.Version, code, s)
}

func (a *adminHandler) serveServers(w http.ResponseWriter, r *http.Request) {
	a.respondOK(w, map[string][]ServerStatus{"servers": append([]ServerStatus{}, a.cfg.Servers(r.Context())...)})
}

func (a *adminHandler) serveCluster(w http.ResponseWriter, r *http.Request) {
	a.respondOK(w, a.cfg.Cluster(r.Context()))
}

func (a *adminHandler) serveFailures(w http.ResponseWriter, r *http.Request) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	server, last := query["server"], math.MaxInt
	if query.Has("last") && err == nil {
		last, err = strconv.Atoi(query.Get("last"))
	}
	if err != nil || len(server) > 1 || last < 0 {
		a.respondWithProblem(w, "", problem.Own(http.StatusBadRequest, problem.CodeRequest, "the query is malformed, or names two servers",
			"GET "+routePrefix+"failures?server=NAME, or without it for all servers; &last=N for the newest N"))
		return
	}
	list, err := a.cfg.Failures(strings.Join(server, ""))
	list.Failures = list.Failures[:min(last, len(list.Failures))]
	a.respondWithResult(w, list, err)
}

// serveDoctor responds with 200 even if checks fail, because the report itself is a valid result.
func (a *adminHandler) serveDoctor(w http.ResponseWriter, r *http.Request) {
	report, err := a.cfg.Doctor(r.Context())
	switch {
	case r.Context().Err() != nil:
		a.respondWithProblem(w, "", problem.ClientGone(context.Cause(r.Context())))
	case err != nil: // The instance is stopping.
		a.respondWithProblem(w, "", &problem.Trouble{
			Code: problem.CodeInternal, Message: err.Error(), Status: http.StatusServiceUnavailable,
			Do: []string{"ask again when it has started"},
		})
	default:
		a.respondOK(w, report)
	}
}

func (a *adminHandler) serveConfiguration(w http.ResponseWriter, _ *http.Request) {
	a.respondOK(w, a.cfg.Redacted())
}

func (a *adminHandler) serveClearCache(w http.ResponseWriter, r *http.Request) {
	if err := a.cfg.ClearCache(r.Context()); err != nil {
		f := tokenProblem(r.Context(), "", err)
		f.Status = http.StatusServiceUnavailable
		a.respondWithProblem(w, "", f)
		return
	}
	a.respondOK(w, map[string]string{"status": "cleared"})
}

// serveResend serves the routes for one server, for one job and for everything. If a host passes a
// query string on, it narrows the selection too: ignoring it would send more than was asked for.
func (a *adminHandler) serveResend(w http.ResponseWriter, r *http.Request) {
	argument := func(name string) string { return cmp.Or(r.PathValue(name), r.URL.Query().Get(name)) }
	sent, err := a.cfg.Resend(argument("server"), argument("job"))
	if errors.Is(err, ErrUnknownJob) {
		err = problem.Own(http.StatusNotFound, problem.CodeRequest, "no job with this id is waiting to be resent",
			"check the id with orthanc-oauth failures; a job that was cancelled or already resent is no longer waiting")
	} else if err != nil && !errors.Is(err, ErrUnknownServer) {
		err = &problem.Trouble{Code: problem.CodeInternal, Message: err.Error(), Do: []string{"check that Orthanc's DICOMweb plugin runs, and repeat this"}}
	}
	a.respondWithResult(w, Resent{"resent", fmt.Sprintf("transfers that are sent again: %d", sent), sent}, err)
}

func (a *adminHandler) serveReload(w http.ResponseWriter, r *http.Request) {
	result, err := a.cfg.Reload(r.Context())
	result.Status, result.Summary = "reloaded", result.String()
	a.respondWithResult(w, result, err)
}

// relativeRedirect redirects to the web page, which loads its files relative to its own URL. The
// location is relative, because a reverse proxy may have added a path prefix. Orthanc passes
// ".../ui/" to a plugin as ".../ui", so the first redirect may lead one folder too deep. A second
// redirect leads back from there.
func relativeRedirect(to string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Location", strings.TrimSuffix(to+"?"+r.URL.RawQuery, "?"))
		w.WriteHeader(http.StatusTemporaryRedirect)
	}
}

// tokenActionHandler returns the handler for an action that obtains a token for the server in the
// path.
func (a *adminHandler) tokenActionHandler(action func(context.Context, string) (TestResult, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		name := r.PathValue("server")
		result, err := action(r.Context(), name)
		switch {
		case errors.Is(err, ErrUnknownServer):
			a.respondWithResult(w, nil, err)
		case err != nil:
			a.respondWithProblem(w, name, tokenProblem(r.Context(), name, err))
		default:
			reply.JSON(w, a.cfg.Version, result.httpStatus(), result)
		}
	}
}

// tokenProblem converts the error of a token action into a problem. The message includes the end of
// a running backoff.
func tokenProblem(ctx context.Context, server string, err error) *problem.Trouble {
	if cause := context.Cause(ctx); cause != nil {
		return problem.ClientGone(cause)
	}
	f := problem.NoToken(server, err)
	if f.RetryAfter > 0 {
		f.Message += "; the pause lasts until " + time.Now().Add(f.RetryAfter).UTC().Format(time.TimeOnly) + " UTC"
	}
	return f
}

// testTokenAndArchive obtains a token, probes the archive with it, and adds any problem that the
// server's uploads still have.
func (a *adminHandler) testTokenAndArchive(ctx context.Context, name string) (TestResult, error) {
	result, err := a.cfg.Test(ctx, name)
	if err != nil || a.cfg.Probe == nil {
		return result, err
	}
	result.Add(a.cfg.Probe(ctx, name))
	for _, s := range a.cfg.Servers(ctx) {
		if s.Name == name {
			result.AddServerProblem(s.Trouble)
		}
	}
	return result, nil
}

// headResponseWriter discards the body of the response to a HEAD request, because not every host
// does so itself.
type headResponseWriter struct{ http.ResponseWriter }

// Write implements io.Writer.
func (h headResponseWriter) Write(p []byte) (int, error) { return io.Discard.Write(p) }
