package transfers

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/domain/cause"
)

// minTimeLimit is the least time after which a failure suggests a time limit. A gateway that cannot reach
// its archive usually says so within 3 s.
const minTimeLimit = 4 * time.Second

// statusClientClosedRequest is not in the standard. Traefik can send it when its readTimeout expires.
const statusClientClosedRequest = 499

// hintTimeLimit is conditional, because one failure cannot tell a time limit from an outage.
const hintTimeLimit = "if uploads keep ending after about this time, raise the time limit of the gateway, load balancer or firewall in front of the archive"

const hintTokenLifetime = "if this keeps happening, have the identity provider issue tokens that last longer, or send fewer images at a time"

// ExplainExpiredToken completes the problem of an upload that has outlasted its token.
func ExplainExpiredToken(p *problem.Problem) {
	p.SetCause("the token expired during the upload", hintTokenLifetime)
	p.CauseKind = cause.TokenExpired
}

// ExplainInterruptedUpload completes the problem of an upload whose connection was closed or reset after
// the given time.
func ExplainInterruptedUpload(p *problem.Problem, after time.Duration) {
	if after >= minTimeLimit {
		suspectTimeLimit(p, after)
		p.Cause += " (the connection was interrupted)"
	}
}

// MayBeCutOff reports whether a time limit may have caused the response to an upload.
func (r Response) MayBeCutOff() bool {
	namesImages := r.StoreResult != nil && r.StoreResult.Stored+r.StoreResult.Failed > 0
	if r.UploadTime < minTimeLimit || namesImages || r.Text.matchKnownPhrase() != nil {
		return false
	}
	return isGatewayStatus(r.Status) || r.IsEarly && mayMeanBrokenUpload(r.Status)
}

// explainCutOff changes the texts of a problem if a time limit may have caused the response.
func (r Response) explainCutOff(p *problem.Problem) {
	switch {
	case !r.MayBeCutOff():
	case isGatewayStatus(r.Status):
		suspectTimeLimit(p, r.UploadTime)
	default:
		p.Cause += fmt.Sprintf(", or a gateway's time limit cut the upload off after %.0f s", r.UploadTime.Seconds())
		p.CauseKind |= cause.TimeLimit
		p.Hints = append(slices.Clone(p.Hints), hintTimeLimit)
	}
}

func suspectTimeLimit(p *problem.Problem, after time.Duration) {
	p.SetCause(fmt.Sprintf("the upload was cut off after %.0f s, possibly by a gateway's time limit", after.Seconds()),
		hintTimeLimit, "otherwise check the network, and whether the archive is slow or down")
	p.CauseKind = cause.TimeLimit
}

// isGatewayStatus reports whether gateways use a status for a request that they have given up. That
// includes all server errors beyond the standard, such as Cloudflare's 524.
func isGatewayStatus(status int) bool {
	switch status {
	case http.StatusRequestTimeout, statusClientClosedRequest, http.StatusBadGateway, http.StatusGatewayTimeout:
		return true
	}
	return status > http.StatusNetworkAuthenticationRequired
}

// mayMeanBrokenUpload reports whether a status has a meaning of its own, but is also sent by servers whose
// read of the upload has timed out.
func mayMeanBrokenUpload(status int) bool {
	return status == http.StatusBadRequest || status == http.StatusInternalServerError || status == http.StatusServiceUnavailable
}
