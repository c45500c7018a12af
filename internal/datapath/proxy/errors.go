package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/netx/tcpwatch"
)

// The causes with which a transfer's context is cancelled.
var (
	errClosing        = errors.New("this instance is shutting down")
	errCallerStalled  = errors.New("the client sent and read no data for too long")
	errArchiveStalled = errors.New("the archive transferred no data for too long")
	errNoResponse     = errors.New("the archive sent no response")
	errServerTimeout  = errors.New("the server's Timeout expired")
	errProbeTimeout   = errors.New("the archive did not respond to the test query within 10 s") // see probeTimeout
)

// tokenProblem converts an error of package tokens into a problem. A cancellation of ctx takes
// precedence.
func tokenProblem(ctx context.Context, server string, err error) *problem.Problem {
	if f := problemForCancelCause(context.Cause(ctx)); f != nil {
		return f
	}
	return problem.FromTokenError(server, err)
}

// sendProblem converts an error from sending a request into a problem. A cancellation of ctx takes
// precedence. A time limit can end a connection attempt, so its problem names an ambiguous proxy variable too.
func sendProblem(ctx context.Context, err error) *problem.Problem {
	f := problemForCancelCause(context.Cause(ctx))
	if f == nil {
		f = networkProblem(err)
	} else if f.Side != problem.SideArchive {
		return f
	}
	namesAmbiguity := f.CauseKind == cause.InvalidProxy // See proxyFunc.
	if ambiguous, ok := errors.AsType[*netutil.AmbiguousProxyError](err); ok && !namesAmbiguity {
		explained := *f // Other requests may share f.
		explained.FirstHint = ambiguous.Hint
		return &explained
	}
	return f
}

// networkProblem classifies an error of the transport.
func networkProblem(err error) *problem.Problem {
	if given, ok := errors.AsType[*problem.Problem](err); ok {
		return given
	}
	f := &problem.Problem{Code: problem.CodeConnection, Side: problem.SideArchive, Message: "the archive could not be reached", Err: err, Result: problem.ResultUnreachable}
	op, _ := errors.AsType[*net.OpError](err)
	switch {
	case op != nil && op.Op == "proxyconnect" && !netutil.IsTLS(err):
		f.Message, f.Err = "the HTTP proxy could not be reached, or could not connect to the archive", redactTransportError(err)
		f.Hints = []string{"check Orthanc's HttpProxy, or, if that is not set, the variables http_proxy and https_proxy"}
	case netutil.IsTimeout(err):
		f = timeoutProblem("the archive did not respond in time", err)
		if isHandshakeTimeout(err) {
			f.Hints = []string{"the TCP connection works, but the TLS handshake times out: check the MTU of the network path, or set LegacyTLS if a firewall drops long handshake messages"}
		}
	case netutil.IsTLS(err):
		f.Code, f.Message = problem.CodeTLS, "the TLS connection to the archive failed"
		f.Explain(tlsHint(err).After(f.Message + ": "))
	case errors.Is(err, tcpwatch.ErrLocalAddrLost):
		f.SetCause("this machine's IP address changed during the request", "if this happens often, check this machine's network connection")
		f.SendAgain = problem.AsFirstStep
	case errors.Is(err, errBodyPanicked):
		f.SetCause("an internal error stopped the upload", "report this bug with the log")
		f.SendAgain = problem.AsFirstStep
	case !netutil.IsDial(err):
		f.Message, f.Err = "the archive did not send a complete response", redactTransportError(err)
		f.Hints = []string{hintSchemeAndPort, hintCheckLogs}
		f.CauseKind = cause.NoFullResponse
	case netutil.IsConnRefused(err):
		f.Cause = "the archive is down, or Url has a wrong port: the connection was refused"
	}
	if cause, advice := netutil.DNSHint(err, "Url"); cause != "" && len(f.Hints) == 0 { // If advice exists already, the name that failed is the HTTP proxy's.
		f.Cause, f.Hints = cause, []string{advice}
	}
	return f
}

// errHandshake marks an error as having occurred during the TLS handshake.
var errHandshake = errors.New("TLS handshake")

// isHandshakeTimeout reports whether a timeout occurred during the TLS handshake. net/http has no
// exported type for the timeout of its own handshakes.
func isHandshakeTimeout(err error) bool {
	return errors.Is(err, errHandshake) || strings.Contains(err.Error(), "net/http: TLS handshake timeout")
}

func timeoutProblem(message string, err error) *problem.Problem {
	return &problem.Problem{Code: problem.CodeTimeout, Side: problem.SideArchive, Message: message, Err: err, Result: problem.ResultTimeout}
}

const (
	hintSchemeAndPort = "check the scheme (http or https) and the port of Url"
	hintCheckLogs     = "check the logs of the archive, and of any proxy or firewall in front of it"
)

// incompleteResponseProblem is like sendProblem, for an error that left the transfer without a
// complete response. If the response to a complete upload is malformed, the problem warns that the
// archive may have stored the images.
func (t *transfer) incompleteResponseProblem(ctx context.Context, err error) *problem.Problem {
	f := sendProblem(ctx, err)
	addressWorks := t.remoteStatus != 0
	if f.CauseKind == cause.NoFullResponse && addressWorks {
		f.Hints = []string{hintCheckLogs}
	}
	switch redacted, ok := errors.AsType[*redactedError](f.Err); {
	case !ok:
	case !redacted.isInvalidHTTP:
		transfers.ExplainInterruptedUpload(f, t.uploadTime(time.Now()))
	case t.upload != nil && t.upload.sourceExhausted():
		f.Cause = "the archive's response is not valid HTTP, but the images may have been stored"
		f.Hints = []string{"look for the study in the archive before you send it again", "report the invalid response to the operator of the archive or of the proxy in front of it"}
	}
	return f
}

// redactedError replaces the text of an error with a text that is safe to show.
type redactedError struct {
	isInvalidHTTP bool // Otherwise the connection was interrupted.
	cause         error
}

// Error implements error.
func (e *redactedError) Error() string {
	if e.isInvalidHTTP {
		return "the response is not valid HTTP"
	}
	return "the connection was interrupted"
}

// Unwrap returns the original error, for errors.Is. It must not be shown.
func (e *redactedError) Unwrap() error { return e.cause }

// redactTransportError replaces two kinds of errors from net/http. The error for a malformed
// response quotes that response, which may contain the token or patient data. The error for an
// interrupted upload often reports a write to a connection that net/http itself has closed, which
// hides what the server did.
func redactTransportError(err error) error {
	switch text := err.Error(); {
	case strings.Contains(text, `"`), strings.Contains(text, "malformed"), strings.Contains(text, "chunk"):
		return &redactedError{isInvalidHTTP: true, cause: err}
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, net.ErrClosed), netutil.IsConnReset(err):
		return &redactedError{cause: err}
	}
	return err
}

// problemForCancelCause explains the cause of a cancelled context. It returns nil for nil, which is the
// cause of a context that is still active.
func problemForCancelCause(cause error) *problem.Problem {
	if cause == nil {
		return nil
	}
	late, stalled := timeoutProblem("the archive did not respond in time", cause), timeoutProblem("the transfer stalled", cause)
	switch {
	case errors.Is(cause, errClosing):
		return &problem.Problem{Code: problem.CodeInternal, Message: cause.Error(), Hints: []string{"wait for the restart"}, SendAgain: problem.AsLastStep, Status: http.StatusServiceUnavailable, Result: problem.ResultClosing}
	case errors.Is(cause, errProbeTimeout):
		return late
	case errors.Is(cause, errNoResponse):
		late.Hints = []string{"find out why the archive is slow; if it needs more time, raise Proxy.TimeoutSeconds, or the server's Timeout"}
		return late
	case errors.Is(cause, errServerTimeout):
		late.SetCause("the archive had not finished its response when the server's Timeout expired",
			"find out why the archive is slow; if large studies need more time, raise the server's Timeout, or Proxy.TimeoutSeconds for all servers")
		return late
	case errors.Is(cause, errArchiveStalled):
		stalled.SetCause("the archive stopped in the middle of the transfer", "check whether the archive hangs, or whether a firewall or proxy drops long transfers")
		return stalled
	case errors.Is(cause, errCallerStalled):
		stalled.Side = "" // The archive is not at fault if the caller has stalled.
		stalled.Hints = []string{"check the program that sent the request and its network connection"}
		stalled.SendAgain = problem.AsLastStep
		return stalled
	default:
		return problem.ClientGone(cause)
	}
}

func invalidRequestProblem(status int, message, advice string) *problem.Problem {
	f := problem.CallerError(status, problem.CodeRequest, message, advice)
	f.Result = problem.ResultRejected
	return f
}
