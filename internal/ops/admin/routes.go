package admin

import (
	"net/http"
	"net/url"
	"strings"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"orthanc-oauth/internal/ops/admin/webui"
)

// The path prefixes of the routes. The alias comes from the Python plugin, and serves only status
// and metrics.
const (
	routePrefix = "/dicomweb-oauth/"
	aliasPrefix = "/plugins/oauth/"
)

// route describes how one path is served.
type route struct {
	endpoint  string        // the metrics label; it contains no server or job name
	method    string        // GET, which includes HEAD, or POST
	public    bool          // the route needs no credentials
	waitSlots chan struct{} // a semaphore for waiting callers; nil if the route never waits
	remote    bool          // The route waits for a provider or an archive.
	needsList bool          // The route reads or changes the list of unsent studies.
	serve     http.HandlerFunc
}

// maxWaitersPerRoute is how many callers may wait for the result of one route. A provider or an
// archive that hangs makes them wait for up to 15 s. In the plugin, threadBudget limits them
// further.
const maxWaitersPerRoute = 8

// pathSelection is the server or the job that a path names. A POST route must take its arguments
// from the path or the body, because Orthanc drops the query string of every request except GET.
type pathSelection struct{ server, job string }

// buildRoutes returns the routes for which the configuration has functions.
func (a *adminHandler) buildRoutes() map[string]route {
	all, cfg := map[string]route{}, a.cfg
	add := func(enabled bool, path string, r route) {
		if enabled {
			r.needsList = strings.HasPrefix(path, "unsent") || r.endpoint == "resend"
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
	add(cfg.Doctor != nil, "bundle", remote(action(http.MethodGet, "bundle", a.serveBundle)))
	add(cfg.ClearCache != nil, "cache/clear", action(http.MethodPost, "clear", a.serveClearCache))
	add(cfg.Reload != nil, "reload", action(http.MethodPost, "reload", a.serveReload))
	add(cfg.Backlog != nil, "resend", action(http.MethodPost, "resend", a.serveResend))
	add(cfg.Backlog != nil, "servers/*/resend", action(http.MethodPost, "resend", a.serveResend))
	add(cfg.Backlog != nil, "jobs/*/resend", action(http.MethodPost, "resend", a.serveResend))
	add(cfg.Backlog != nil, "unsent", action(http.MethodGet, "unsent", a.serveUnsent))
	add(cfg.Backlog != nil, "unsent/resend", action(http.MethodPost, "resend", a.backlogActionHandler(a.resendStudies)))
	add(cfg.Backlog != nil, "unsent/drop", action(http.MethodPost, "drop", a.backlogActionHandler(a.dropStudies)))
	add(cfg.Backlog != nil, "unsent/acknowledge", action(http.MethodPost, "acknowledge", a.backlogActionHandler(a.acknowledgeStudies)))
	add(cfg.Entry != nil, "unsent/entry", readOnly("unsent", a.serveEntry))
	add(cfg.Confirm != nil, "unsent/confirm", action(http.MethodPost, "confirm", a.serveConfirm))
	add(cfg.Extend != nil, "unsent/extend", action(http.MethodPost, "extend", a.serveExtend))
	add(cfg.Hold != nil, "unsent/hold", action(http.MethodPost, "hold", a.serveHold))
	add(cfg.Judge != nil, "servers/*/verdict", readOnly("verdict", a.serveVerdict))
	add(cfg.Test != nil, "servers/*/test", remote(action(http.MethodPost, "test", http.HandlerFunc(a.serveTest))))
	add(cfg.Test != nil, "servers/*/token", remote(action(http.MethodPost, "token", a.tokenActionHandler(cfg.Test))))
	add(cfg.Invalidate != nil, "servers/*/invalidate", remote(action(http.MethodPost, "invalidate", a.serveInvalidate)))
	add(cfg.Renew != nil, "servers/*/renew", remote(action(http.MethodPost, "renew", a.tokenActionHandler(cfg.Renew))))
	add(cfg.Servers != nil, "ui", readOnly("ui", relativeRedirect("ui/index.html")))
	add(cfg.Servers != nil, "ui/ui/index.html", readOnly("ui", relativeRedirect("../index.html")))
	for _, file := range webui.Files() {
		add(cfg.Servers != nil, "ui/"+file, readOnly("ui", webui.Handler(file)))
	}
	// Browsers log in and out through these routes, unless the host authenticates them.
	add(cfg.Auth != nil, "ui/link", action(http.MethodPost, "link", a.serveLoginLink))
	add(cfg.Auth != nil, "ui/enter", route{endpoint: "enter", method: http.MethodGet, public: true, serve: a.serveLogin})
	add(cfg.Auth != nil, "ui/leave", action(http.MethodPost, "leave", a.serveLogout))
	return all
}

// findRoute returns the route for a URL, and the server or job that its path names.
func (a *adminHandler) findRoute(u *url.URL) (found route, selected pathSelection, ok bool) {
	path, hasPrefix := strings.CutPrefix(u.EscapedPath(), routePrefix)
	if !hasPrefix {
		path, hasPrefix = strings.CutPrefix(path, aliasPrefix)
		hasPrefix = hasPrefix && (path == "status" || path == "metrics")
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
