// Package admin serves the admin routes below /dicomweb-oauth/, with which operators inspect and
// control an instance. It is a plain http.Handler that also authenticates callers, limits their
// rate and refuses cross-site requests.
//
// It only serves: package diagnosis decides what is wrong, and internal/app/node supplies a function for
// each route.
package admin

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/proxy"
	"orthanc-oauth/internal/datapath/reply"
	"orthanc-oauth/internal/delivery/proxylist"
	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/netx/httpserver"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/util/requestid"
	"orthanc-oauth/internal/util/taskgroup"
)

// ErrUnknownServer is returned by the functions of Config for a server that is not configured.
var ErrUnknownServer = errors.New("unknown server")

// Config supplies the data and the actions of the admin routes. If a function is nil, its route
// does not exist.
type Config struct {
	Version string
	// Ready reports whether the instance has finished starting. If it is nil, it always has.
	Ready func() bool

	Status     func(ctx context.Context) diagnosis.Status
	Servers    func(ctx context.Context) []diagnosis.ServerStatus
	Test       func(ctx context.Context, name string) (diagnosis.TestResult, error) // obtains a token
	Probe      func(ctx context.Context, name string) proxy.ProbeResult             // tries the token on the archive; may be nil
	Invalidate func(ctx context.Context, name string) (diagnosis.TestResult, error) // discards the token and obtains another
	Renew      func(ctx context.Context, name string) (diagnosis.TestResult, error) // keeps the token unless it obtains another
	ClearCache func(ctx context.Context) error
	Reload     func(ctx context.Context) (ReloadResult, error) // its error is a *problem.Problem
	Cluster    func(ctx context.Context) diagnosis.ClusterStatus
	Fleet      func() diagnosis.Fleet                // may be nil
	Failures   func(server string) (Failures, error) // "" selects all servers
	Doctor     func(ctx context.Context) (doctor.Report, error)
	Redacted   func() any // the effective configuration, without secrets
	Gatherer   prometheus.Gatherer
	Backlog    Backlog // may be nil

	// IsListLoading, which may be nil, is proxylist.List.IsLoading.
	IsListLoading func(context.Context) bool

	// For these four, see the methods Record, Confirm, Extend and Hold of proxylist.List.
	Entry   func(id string) proxylist.Record
	Confirm func(id string, failedAt time.Time) error
	Extend  func(context.Context, proxylist.JobStudy) error
	Hold    func(id string, wasDropped bool) error

	// Judge says whether a new study belongs in the archive of a server.
	Judge func(ctx context.Context, server, study string) Verdict
	// IsLeftOut, which may be nil, applies a server's rules to a listed study. Unlike Judge, it changes nothing.
	IsLeftOut func(server, study string) (bool, error)

	// BeforeTest, which may be nil, applies the current content of a server's secret files. A problem
	// means that a test would use older content. The note is added to the result of the test.
	BeforeTest func(ctx context.Context, name string) (note string, failure *problem.Problem)

	// Auth guards every route except live and the login link. If it is nil, the host is responsible
	// for authentication.
	Auth *Authenticator
	// RateLimit, if not nil, returns how long a POST has to wait; see NewRateLimiter.
	RateLimit func(*http.Request) time.Duration
	// MaxWaiters is how many of the host's HTTP threads may wait in all routes together. It is 0
	// if the host has no fixed pool of threads.
	MaxWaiters int

	Metrics *reply.Metrics
	Log     *slog.Logger

	idleReason string // why only live, status and reload exist; see NewIdle
}

type adminHandler struct {
	cfg                 Config
	routes              map[string]route // by path below routePrefix
	rateLimitLog        rate.Sometimes   // limits the warnings about RateLimitRequests
	unloggedRateLimited atomic.Int64     // requests refused since the last warning
	denials             httpauth.DenialLog
	discards            discardLog
	threads             *threadBudget // It is nil if the host has no fixed pool of threads.
}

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

// NewIdle returns the handler for a plugin that is disabled or not configured. It serves only live,
// status and reload. Status, reload and the 404 of all other paths give the reason.
func NewIdle(version, reason string) http.Handler {
	return New(Config{
		Version: version,
		Status: func(context.Context) diagnosis.Status {
			return diagnosis.Status{Status: diagnosis.Idle, Reasons: []string{reason}}
		},
		Reload: func(context.Context) (ReloadResult, error) {
			return ReloadResult{}, problem.CallerError(http.StatusConflict, problem.CodeRequest, "the plugin is idle, so it needs a restart instead of a reload: "+reason, hintRestart)
		},
		idleReason: reason,
	})
}

// hintRestart is the advice for an idle plugin.
const hintRestart = "correct the configuration, then restart Orthanc"

func (a *adminHandler) noRouteProblem() *problem.Problem {
	if a.cfg.idleReason != "" {
		p := problem.CallerError(http.StatusNotFound, problem.CodeRequest, "the plugin is idle: "+a.cfg.idleReason, hintRestart)
		p.Kind = problem.KindIdle
		return p
	}
	p := problem.CallerError(http.StatusNotFound, problem.CodeRequest, "no such route", "check the path; for example, GET "+routePrefix+"status returns the status of this instance")
	p.Kind = problem.KindNoRoute
	return p
}

// ServeHTTP implements http.Handler.
func (a *adminHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rec := &reply.Recorder{ResponseWriter: w}
	start, endpoint := time.Now(), "other"
	defer func() {
		if v := recover(); v != nil {
			a.cfg.Log.Error("internal error in an admin request; please report this bug", "endpoint", endpoint, "panic", taskgroup.DescribePanic(v), "stack", string(debug.Stack()))
			if rec.Status == 0 {
				a.respondWithProblem(rec, "", &problem.Problem{Code: problem.CodeInternal})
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
		switch status := f.StatusCode(); {
		case status == http.StatusUnauthorized && endpoint == "ui":
			a.denyPage(rec, r, f, "You are not logged in.")
		case status == http.StatusUnauthorized || status == http.StatusForbidden:
			a.denyAccess(rec, r, f)
		default:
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
		id := requestid.ParseOrNew(r.Header.Get(requestid.Header)) // All log lines that the request causes carry this ID.
		r = r.WithContext(requestid.NewContext(r.Context(), &id))
		defer func() { a.logRequest(r, endpoint, r.PathValue("server"), rec.Status) }()
	}
	r.SetPathValue("server", selected.server)
	r.SetPathValue("job", selected.job)
	if found.needsList && a.cfg.IsListLoading != nil && a.cfg.IsListLoading(r.Context()) {
		a.respondWithProblem(rec, "", problem.ListLoading())
		return
	}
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

// checkRequest checks the method, the credentials and the rate limit. For routes that perform an
// action, it also refuses cross-site requests. It returns nil if the request may be served.
func (a *adminHandler) checkRequest(w http.ResponseWriter, r *http.Request, found route) *problem.Problem {
	allow := []string{found.method}
	if found.method == http.MethodGet {
		allow = append(allow, http.MethodHead)
	}
	if !slices.Contains(allow, r.Method) {
		w.Header().Set("Allow", strings.Join(allow, ", "))
		return problem.CallerError(http.StatusMethodNotAllowed, problem.CodeRequest, "this URL accepts only "+strings.Join(allow, " and "), "repeat the request with the method "+allow[0])
	}
	if !found.public && a.cfg.Auth != nil {
		if !a.cfg.Auth.isAuthenticated(r) {
			w.Header().Set("WWW-Authenticate", `Bearer realm="orthanc-oauth"`)
			return problem.CallerError(http.StatusUnauthorized, problem.CodeCredentials, "the admin token is required", "send the token from AdminTokenFile in an Authorization: Bearer header; to log in with a browser, run "+loginCommand)
		}
		httpserver.Trust(r)
	}
	var pause time.Duration
	if r.Method == http.MethodPost && a.cfg.RateLimit != nil {
		pause = a.cfg.RateLimit(r)
	}
	if pause > 0 {
		a.unloggedRateLimited.Add(1)
		a.rateLimitLog.Do(func() {
			a.cfg.Log.Warn("admin requests are being rejected because they exceed RateLimitRequests; find the program that sends them, or raise the limit", "endpoint", found.endpoint, "refused", a.unloggedRateLimited.Swap(0))
		})
		f := problem.CallerError(http.StatusTooManyRequests, problem.CodeRequest, "too many requests", "the limit in RateLimitRequests is reached; wait and retry, or raise the limit")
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
	requestid.Logger(r.Context(), a.cfg.Log).Info("admin request", "event", "admin_request", "method", r.Method, "endpoint", endpoint,
		"server", server, "user", httpauth.User(r), "address", httpauth.Address(r), "status", status)
}

func tooManyWaitersProblem() *problem.Problem {
	f := problem.CallerError(http.StatusServiceUnavailable, problem.CodeRequest,
		"too many admin requests are already waiting for a result",
		"try again in a few seconds; if a monitor polls this URL, let it poll "+routePrefix+"status, which never waits")
	f.RetryAfter = 5 * time.Second
	return f
}
