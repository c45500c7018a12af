package proxy

import (
	"net/http"

	"orthanc-oauth/internal/datapath/reply"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/util/requestid"
)

// RecordOversizedRequest reports a request that the HTTP server has refused because its header
// exceeds a limit; see httpserver.Config.OnOversized. The request counts as a failed transfer only
// if its credentials are valid and it names a configured server.
func (p *Proxy) RecordOversizedRequest(r *http.Request, limit string) {
	t := &transfer{id: requestid.ParseOrNew(""), endpoint: "rejected", metrics: p.cfg.Metrics}
	if p.cfg.Authorize(r) != nil || p.resolveTarget(r, t) != nil {
		return
	}
	if r.Method == http.MethodPost && t.operation == dicomweb.OpOther {
		t.operation = dicomweb.OpStore // The Content-Type is unknown, and nearly every POST is an upload.
	}
	const status = http.StatusRequestHeaderFieldsTooLarge
	t.failure = invalidRequestProblem(status, limit, "split a long query into several shorter queries, or send fewer HTTP headers")
	t.result = t.failure.Result
	p.report(&reply.Recorder{Status: status}, r, t, 0)
}
