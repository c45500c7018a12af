package admin

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/reply"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/util/hint"
)

// serveLive reports that the process is running, regardless of the identity provider. An
// orchestrator that restarted the fleet during a provider's outage would make the outage worse.
//
// With the parameter "ready", it responds 503 while the instance is starting.
func (a *adminHandler) serveLive(w http.ResponseWriter, r *http.Request) {
	if a.cfg.Ready != nil && r.URL.Query().Has("ready") && !a.cfg.Ready() {
		reply.JSON(w, a.cfg.Version, http.StatusServiceUnavailable, map[string]string{"status": "starting"})
		return
	}
	state := "alive"
	if a.cfg.idleReason != "" {
		state = string(diagnosis.Idle)
	}
	a.respondOK(w, map[string]string{"status": state})
}

func (a *adminHandler) serveStatus(w http.ResponseWriter, r *http.Request) {
	s := a.cfg.Status(r.Context())
	s.Session = a.cfg.Auth != nil && a.cfg.Auth.inSession(r)
	s.TimeZone.Name, s.TimeZone.OffsetSeconds = time.Now().Zone()
	code := http.StatusOK
	if s.Status == diagnosis.Unhealthy && !r.URL.Query().Has("quiet") { // The web page uses "quiet", because browsers log each 503 as an error.
		code = http.StatusServiceUnavailable
	}
	reply.JSON(w, a.cfg.Version, code, s)
}

func (a *adminHandler) assess(ctx context.Context) diagnosis.Assessment {
	if a.cfg.Backlog != nil {
		a.cfg.Backlog.AwaitLoaded(ctx)
	}
	var fleet diagnosis.Fleet
	if a.cfg.Fleet != nil {
		fleet = a.cfg.Fleet()
	}
	return diagnosis.Assess(a.cfg.Backlog, fleet, func() []diagnosis.ServerStatus { return a.cfg.Servers(ctx) })
}

func (a *adminHandler) serveServers(w http.ResponseWriter, r *http.Request) {
	a.respondOK(w, map[string][]diagnosis.ServerStatus{"servers": a.assess(r.Context()).Servers})
}

func (a *adminHandler) serveCluster(w http.ResponseWriter, r *http.Request) {
	cluster := a.cfg.Cluster(r.Context())
	cluster.Members = slices.Clone(cluster.Members)
	for i, m := range cluster.Members {
		cluster.Members[i].Attention = m.DescribeProblems()
	}
	a.respondOK(w, cluster)
}

func (a *adminHandler) serveFailures(w http.ResponseWriter, r *http.Request) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	server, last := query["server"], math.MaxInt
	if query.Has("last") && err == nil {
		last, err = strconv.Atoi(query.Get("last"))
	}
	if err != nil || len(server) > 1 || last < 0 {
		a.respondWithProblem(w, "", problem.CallerError(http.StatusBadRequest, problem.CodeRequest, "the query string is malformed or names more than one server",
			"use GET "+routePrefix+"failures?server=NAME&last=N; both parameters are optional"))
		return
	}
	list, err := a.cfg.Failures(strings.Join(server, ""))
	list.Failures = a.discards.apply(list.Failures, strings.Join(server, ""))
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
		a.respondWithProblem(w, "", &problem.Problem{
			Code: problem.CodeInternal, Message: err.Error(), Status: http.StatusServiceUnavailable,
			Hints: []string{"retry after the instance has restarted"},
		})
	default:
		a.respondOK(w, report)
	}
}

func (a *adminHandler) serveConfiguration(w http.ResponseWriter, _ *http.Request) {
	a.respondOK(w, a.cfg.Redacted())
}

func (a *adminHandler) serveClearCache(w http.ResponseWriter, r *http.Request) {
	ctx, report := backend.WithDeleteReport(r.Context())
	if err := a.cfg.ClearCache(ctx); err != nil {
		f := tokenProblem(r.Context(), "", err)
		f.Status, f.Message = http.StatusServiceUnavailable, "the shared cache was not cleared, so other instances may still use the old tokens"
		a.respondWithProblem(w, "", f.WithRemedy(hint.Do("run {command} to find the cause, fix it, then run {command} again", hint.Command{"doctor"}, hint.Command{"clear"})))
		return
	}
	result := map[string]string{"status": "cleared"}
	hasSharingProblem := a.cfg.Status != nil && a.cfg.Status(ctx).Backend.HasProblem()
	if note := DeleteNote(report.Unconfirmed(), hasSharingProblem, "tokens"); note != "" {
		result["summary"] = note
	}
	a.respondOK(w, result)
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
func (a *adminHandler) tokenActionHandler(action func(context.Context, string) (diagnosis.TestResult, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		result, err := action(r.Context(), r.PathValue("server"))
		a.respondToTokenAction(w, r, result, err, "")
	}
}

// serveInvalidate also sends the note if no new token arrives, because the delete has happened anyway.
func (a *adminHandler) serveInvalidate(w http.ResponseWriter, r *http.Request) {
	result, err := a.cfg.Invalidate(r.Context(), r.PathValue("server"))
	a.respondToTokenAction(w, r, result, err, result.Note)
}

// respondToTokenAction sends the result of an action on a server's token. After an error, it adds
// lastHint to the advice, unless that is empty.
func (a *adminHandler) respondToTokenAction(w http.ResponseWriter, r *http.Request, result diagnosis.TestResult, err error, lastHint string) {
	switch name := r.PathValue("server"); {
	case errors.Is(err, ErrUnknownServer):
		a.respondWithResult(w, nil, err)
	case err != nil:
		f := *tokenProblem(r.Context(), name, err)
		if lastHint != "" {
			f.AddHint(lastHint)
		}
		a.respondWithProblem(w, name, &f)
	case result.Status == "failure":
		reply.JSON(w, a.cfg.Version, cmp.Or(result.Archive.Status, http.StatusBadGateway), result)
	default:
		a.respondOK(w, result)
	}
}

// tokenProblem converts the error of a token action into a problem. The message includes the end of
// a running backoff.
func tokenProblem(ctx context.Context, server string, err error) *problem.Problem {
	if cause := context.Cause(ctx); cause != nil {
		return problem.ClientGone(cause)
	}
	f := problem.FromTokenError(server, err)
	if f.RetryAfter > 0 {
		f.Message += "; token requests are paused until " + time.Now().Add(f.RetryAfter).UTC().Format(time.TimeOnly) + " UTC"
	}
	return f
}

// serveTest tests a server with the current content of its secret files.
func (a *adminHandler) serveTest(w http.ResponseWriter, r *http.Request) {
	var note string
	if server := r.PathValue("server"); a.cfg.BeforeTest != nil {
		var failure *problem.Problem
		if note, failure = a.cfg.BeforeTest(r.Context(), server); failure != nil {
			a.respondWithProblem(w, server, failure)
			return
		}
	}
	result, err := a.testTokenAndArchive(r.Context(), r.PathValue("server"))
	result.Note = cmp.Or(note, result.Note)
	a.respondToTokenAction(w, r, result, err, "")
}

// testTokenAndArchive obtains a token, probes the archive with it, and adds any problem that the
// server's uploads still have.
func (a *adminHandler) testTokenAndArchive(ctx context.Context, name string) (diagnosis.TestResult, error) {
	result, err := a.cfg.Test(ctx, name)
	if err == nil && a.cfg.Probe != nil {
		result.AddProbe(a.cfg.Probe(ctx, name))
		result.AddServerState(a.assess(ctx).Server(name))
	}
	return result, err
}
