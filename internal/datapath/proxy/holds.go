package proxy

import (
	"context"
	"net/http"
	"net/url"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/reply"
	"orthanc-oauth/internal/domain/upload"
)

// holdLister is an UploadObserver that keeps the proxy's own list. See proxylist.List.
type holdLister interface {
	// Holds describes a server's list to a caller whose own headers have the given digest.
	Holds(ctx context.Context, server, headers string) upload.Holds
	IsLoading(context.Context) bool
}

// serveHolds responds to a request with upload.HoldsHeader, and reports whether it was one. The archive is not asked.
func (p *Proxy) serveHolds(w http.ResponseWriter, r *http.Request, t *transfer) bool {
	list, hasList := p.cfg.Uploads.(holdLister)
	if !hasList || r.Method != http.MethodGet || r.Header.Get(upload.HoldsHeader) == "" {
		return false
	}
	server := t.server
	t.server = "" // This is no transfer, so it must not count as a sign that the archive works or fails.
	if list.IsLoading(r.Context()) {
		reply.Fail(w, p.cfg.Version, server, problem.ListLoading())
		return true
	}
	headers := p.cfg.forwardedHeader(r)
	headers.Del(upload.HoldsHeader)
	holds := list.Holds(r.Context(), server, digestOwnHeaders(headers))
	holds.URL = (&url.URL{Scheme: t.base.Scheme, Host: t.base.Host, Path: t.base.Path}).String()
	reply.JSON(w, p.cfg.Version, http.StatusOK, holds)
	return true
}
