package proxy

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/tokens/provider"
)

// ArchiveResult is what a server answered to one harmless request.
type ArchiveResult struct {
	Accepted        bool            `json:"accepted"`              // it took the token
	HTTPStatus      int             `json:"http_status,omitempty"` // its own
	ErrorCode       string          `json:"error_code,omitempty"`
	Message         string          `json:"message,omitempty"`
	Troubleshooting []string        `json:"troubleshooting,omitempty"`
	Words           *provider.Words `json:"words,omitempty"` // the server's own

	Status  int              `json:"-"` // of our answer
	Failure *problem.Trouble `json:"-"` // nil where the server answered as it should
}

// Probe asks a server one harmless question with its token: for a study that does
// not exist. What comes back is not shown.
func (p *Proxy) Probe(ctx context.Context, name string) ArchiveResult {
	up := (*p.upstreams.Load())[name]
	if up == nil {
		return refusedProbe(&problem.Trouble{Code: problem.CodeRequest, Message: "no server of this name is configured"})
	}
	leave, ok := p.life.Enter("probe")
	if !ok {
		return refusedProbe(cancelledBy(errClosing))
	}
	defer leave()
	ctx, cancel := context.WithTimeoutCause(ctx, probeTime, errSlow)
	defer cancel()
	t := &transfer{server: up.Name, up: up, base: up.URL, operation: opQuery, metrics: p.cfg.Metrics, dog: newWatchdog(p.cfg.IdleTimeout, func() {}), until: time.Now()}
	defer t.free()
	r, f := up.ask(ctx, t)
	t.failure = f
	t.noteHealth()
	if f != nil {
		up.health.met(f, false)
		return refusedProbe(f)
	}
	return r
}

const (
	// probeTime bounds a Probe: an operator waits for it.
	probeTime = 10 * time.Second
	// probeQuery finds nothing: the UID is nobody's (PS3.5, B.2, a UUID of zero).
	probeQuery = "StudyInstanceUID=2.25.0&limit=1"
)

func (u *upstream) ask(ctx context.Context, t *transfer) (ArchiveResult, *problem.Trouble) {
	t.target, _ = joinURL(u.URL, "studies", probeQuery) // only a caller's path can be badly escaped
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, t.target.String(), nil)
	if err != nil {
		return ArchiveResult{}, &problem.Trouble{Code: problem.CodeInternal, Err: err}
	}
	req.Header.Set("Accept", "application/dicom+json")
	resp, err := u.send(ctx, req, t, &interim{})
	if err != nil {
		return ArchiveResult{}, sendFailure(ctx, err)
	}
	errorBody(resp) // which its remark hears
	return t.queryMeans(resp.StatusCode)
}

// queryMeans returns what the archive's own answer to a Probe says about uploads. Some archives
// only store.
func (t *transfer) queryMeans(status int) (r ArchiveResult, f *problem.Trouble) {
	r = ArchiveResult{Accepted: true, HTTPStatus: status}
	if status < http.StatusBadRequest {
		return r, nil
	}
	said, stores := fmt.Sprintf("answered %d (%s)", status, http.StatusText(status)), t.up.health.stores()
	r.Message, f = said+" to a query, and did not refuse the token", t.meaning(status)
	f.Status, f.Passing = http.StatusBadGateway, status == http.StatusTooManyRequests // an upload would wait
	switch {
	case status == http.StatusNotImplemented && stores:
		return r, nil
	case status >= http.StatusInternalServerError, f.Passing:
		f.Message = said + ": an error of the archive, the token is fine"
	case f.Cause == answers[http.StatusRequestHeaderFieldsTooLarge].Cause:
		f.Message = said + ": the request header is too large"
	case !stores && (status == http.StatusBadRequest || status == http.StatusNotFound || status == http.StatusGone):
		f = because("", "correct Url: it is the part before /studies")
		f.Code, f.Remote, f.Message = problem.CodeRequest, status, answers[http.StatusNotFound].Cause+": it "+said
	default:
		return r, nil
	}
	return r, f
}

func refusedProbe(f *problem.Trouble) ArchiveResult {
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
