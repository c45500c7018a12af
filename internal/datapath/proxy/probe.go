package proxy

import (
	"context"
	"net/http"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens/provider"
)

// ProbeResult is the result of Proxy.Probe.
type ProbeResult struct {
	Accepted        bool            `json:"accepted"`              // the archive accepted the token
	HTTPStatus      int             `json:"http_status,omitempty"` // the archive's status
	ErrorCode       string          `json:"error_code,omitempty"`
	Message         string          `json:"message,omitempty"`
	Troubleshooting []string        `json:"troubleshooting,omitempty"`
	Mentions        []hint.Command  `json:"mentions,omitempty"` // the commands in Troubleshooting
	RemoteError     *provider.Words `json:"words,omitempty"`    // the archive's own error message

	Status  int              `json:"-"` // the status for the admin route's response
	Failure *problem.Problem `json:"-"` // nil if the probe succeeded
}

// Probe tests a server by sending a query for a study that does not exist, with the server's token.
// The body of a successful response is discarded.
func (p *Proxy) Probe(ctx context.Context, name string) ProbeResult {
	return p.probe(ctx, name, true)
}

// ProbeQuietly is like Probe, but a failure changes neither the server's state nor the count of failures.
func (p *Proxy) ProbeQuietly(ctx context.Context, name string) ProbeResult {
	return p.probe(ctx, name, false)
}

// EndOutage is [transfers.Tracker.EndOutage] for the server with a name.
func (p *Proxy) EndOutage(name string) {
	if up := (*p.upstreams.Load())[name]; up != nil {
		up.tracker.EndOutage()
	}
}

// RecordToken is [transfers.Tracker.RecordToken] for the server with a name.
func (p *Proxy) RecordToken(name string) {
	if up := (*p.upstreams.Load())[name]; up != nil {
		up.tracker.RecordToken()
	}
}

// AreQueriesPaused reports whether the last Retry-After for a query to the server still applies.
func (p *Proxy) AreQueriesPaused(name string) bool {
	up := (*p.upstreams.Load())[name]
	return up != nil && up.quirks.queries.pauseLeft() > 0
}

func (p *Proxy) probe(ctx context.Context, name string, recordsFailure bool) ProbeResult {
	up := (*p.upstreams.Load())[name]
	if up == nil {
		return failedProbeResult(problem.NoServer())
	}
	leave, ok := p.requests.Track("probe")
	if !ok {
		return failedProbeResult(problemForCancelCause(errClosing))
	}
	defer leave()
	ctx, cancel := context.WithTimeoutCause(ctx, probeTimeout, errProbeTimeout)
	defer cancel()
	t := &transfer{server: up.Name, up: up, base: up.URL, operation: dicomweb.OpQuery, metrics: p.cfg.Metrics, watchdog: idleWatchdog{timeout: p.cfg.IdleTimeout, onTimeout: func() {}}, callerDeadline: time.Now()}
	t.credentials.upstream = &up.Upstream
	defer t.release()
	r, f := up.sendProbe(ctx, t)
	if f != nil && !recordsFailure {
		return failedProbeResult(f)
	}
	t.failure = f
	t.recordReachability()
	if f != nil {
		up.tracker.RecordProbeFailure(f)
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

// sendProbe sends the probe query. The result is valid only if the problem is nil.
func (u *upstream) sendProbe(ctx context.Context, t *transfer) (ProbeResult, *problem.Problem) {
	t.target, _ = joinURL(u.URL, "studies", probeQuery) // Only a caller's path can be badly escaped.
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, t.target.String(), nil)
	if err != nil {
		return ProbeResult{}, &problem.Problem{Code: problem.CodeInternal, Err: err}
	}
	req.Header.Set("Accept", "application/dicom+json")
	resp, err := u.send(ctx, req, t, &interimRelay{})
	if err != nil {
		f := sendProblem(ctx, err)
		if isRejectionWithoutReason(f) { // Envoy gives its reason as plain text.
			f.RemoteError.Description = transfers.ErrorTextOf(f.RemoteError).Redacted(t.credentials.secrets())
		}
		return ProbeResult{}, f
	}
	readErrorBody(resp) // Reading the body fills t.errorText.
	if t.invalidToken {
		if t.failure.Side == problem.SideArchive { // Otherwise the problem quotes the identity provider.
			t.failure.RemoteError.Description = t.errorText.Redacted(t.credentials.secrets())
		}
		return ProbeResult{}, t.failure
	}
	response := transfers.Response{Status: resp.StatusCode, Text: t.errorText}
	note, f := response.ExplainProbe(u.tracker.HasStored())
	if f != nil && response.SuggestsWrongURL() { // Only the archive knows which part of the URL is wrong.
		f.RemoteError.Description = t.errorText.Redacted(t.credentials.secrets())
	}
	return ProbeResult{Accepted: true, HTTPStatus: resp.StatusCode, Message: note}, f
}

// isRejectionWithoutReason reports whether f is an archive's 401 or 403 whose reason can only be in the
// text of the body. A challenge other than invalid_token counts as a reason, because it can name the
// missing scope or the kind of login that the archive expects.
func isRejectionWithoutReason(f *problem.Problem) bool {
	isRejection := f.RemoteStatus == http.StatusUnauthorized || f.RemoteStatus == http.StatusForbidden
	challengeExplains := f.RemoteError.Challenge != "" && !hasInvalidTokenCode(f.RemoteError)
	return f.Side == problem.SideArchive && isRejection && f.RemoteError.Description == "" && !challengeExplains
}

func failedProbeResult(f *problem.Problem) ProbeResult {
	r := ProbeResult{
		HTTPStatus: f.RemoteStatus, ErrorCode: f.Code, Message: f.CallerMessage(), Troubleshooting: f.CallerAdvice(), Mentions: f.Commands(), Status: f.StatusCode(), Failure: f,
	}
	if f.Err != nil {
		r.Message += ": " + f.Err.Error()
	}
	if !f.RemoteError.IsZero() {
		r.RemoteError = &f.RemoteError
	}
	return r
}
