package proxy

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/tokens/provider"
)

// ArchiveResult is the result of Proxy.Probe.
type ArchiveResult struct {
	Accepted        bool            `json:"accepted"`              // the archive accepted the token
	HTTPStatus      int             `json:"http_status,omitempty"` // the archive's status
	ErrorCode       string          `json:"error_code,omitempty"`
	Message         string          `json:"message,omitempty"`
	Troubleshooting []string        `json:"troubleshooting,omitempty"`
	Words           *provider.Words `json:"words,omitempty"` // the archive's own error message

	Status  int              `json:"-"` // the status for the admin route's response
	Failure *problem.Trouble `json:"-"` // nil if the probe succeeded
}

// Probe tests a server by sending a query for a study that does not exist, with the server's token.
// The body of a successful response is discarded.
func (p *Proxy) Probe(ctx context.Context, name string) ArchiveResult {
	up := (*p.upstreams.Load())[name]
	if up == nil {
		return failedProbeResult(&problem.Trouble{Code: problem.CodeRequest, Message: "no server of this name is configured"})
	}
	leave, ok := p.requests.Enter("probe")
	if !ok {
		return failedProbeResult(problemForCancelCause(errClosing))
	}
	defer leave()
	ctx, cancel := context.WithTimeoutCause(ctx, probeTimeout, errProbeTimeout)
	defer cancel()
	t := &transfer{server: up.Name, up: up, base: up.URL, operation: OpQuery, metrics: p.cfg.Metrics, watchdog: newIdleWatchdog(p.cfg.IdleTimeout, func() {}), callerDeadline: time.Now()}
	defer t.release()
	r, f := up.sendProbe(ctx, t)
	t.failure = f
	t.recordReachability()
	if f != nil {
		up.health.recordFailure(f, false)
		return failedProbeResult(f)
	}
	return r
}

const (
	// probeTimeout limits a Probe, because an operator is waiting for it.
	probeTimeout = 10 * time.Second
	// probeQuery matches no study: the UID is derived from the nil UUID (PS3.5, B.2).
	probeQuery = "StudyInstanceUID=2.25.0&limit=1"
)

func (u *upstream) sendProbe(ctx context.Context, t *transfer) (ArchiveResult, *problem.Trouble) {
	t.target, _ = joinURL(u.URL, "studies", probeQuery) // Only a caller's path can be badly escaped.
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, t.target.String(), nil)
	if err != nil {
		return ArchiveResult{}, &problem.Trouble{Code: problem.CodeInternal, Err: err}
	}
	req.Header.Set("Accept", "application/dicom+json")
	resp, err := u.send(ctx, req, t, &interimRelay{})
	if err != nil {
		return ArchiveResult{}, sendProblem(ctx, err)
	}
	readErrorBody(resp) // Reading the body fills t.errorText.
	return t.explainProbeResponse(resp.StatusCode)
}

// explainProbeResponse decides what the response to a probe query means for uploads. Not every
// error is a problem, because some archives support only storing.
func (t *transfer) explainProbeResponse(status int) (r ArchiveResult, f *problem.Trouble) {
	r = ArchiveResult{Accepted: true, HTTPStatus: status}
	if status < http.StatusBadRequest {
		return r, nil
	}
	responded, hasStored := fmt.Sprintf("answered %d (%s)", status, http.StatusText(status)), t.up.health.hasStored()
	r.Message, f = responded+" to a query, and did not refuse the token", t.explainStatus(status)
	f.Status, f.Passing = http.StatusBadGateway, status == http.StatusTooManyRequests // An upload would wait and retry.
	switch {
	case status == http.StatusNotImplemented && hasStored:
		return r, nil
	case status >= http.StatusInternalServerError, f.Passing:
		f.Message = responded + ": an error of the archive, the token is fine"
	case f.Cause == problemsByStatus[http.StatusRequestHeaderFieldsTooLarge].Cause:
		f.Message = responded + ": the request header is too large"
	case !hasStored && (status == http.StatusBadRequest || status == http.StatusNotFound || status == http.StatusGone):
		f = archiveProblem("", "correct Url: it is the part before /studies")
		f.Code, f.Remote, f.Message = problem.CodeRequest, status, problemsByStatus[http.StatusNotFound].Cause+": it "+responded
	default:
		return r, nil
	}
	return r, f
}

func failedProbeResult(f *problem.Trouble) ArchiveResult {
	r := ArchiveResult{
		HTTPStatus: f.Remote, ErrorCode: f.Code, Message: f.Told(), Troubleshooting: f.CallersAdvice(), Status: f.StatusCode(), Failure: f,
	}
	if f.Err != nil {
		r.Message += ": " + f.Err.Error()
	}
	if !f.Words.IsZero() {
		r.Words = &f.Words
	}
	return r
}
