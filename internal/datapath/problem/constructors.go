package problem

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens"
)

// CallerError returns the problem for a request that is refused locally, without any fault of the
// archive or the identity provider. The last arguments are those of hint.Do.
func CallerError(status int, code, message, advice string, commands ...hint.Command) *Problem {
	p := &Problem{Code: code, Side: SideCaller, Message: message, Status: status}
	return p.WithRemedy(hint.Do(advice, commands...))
}

// NoServer returns the problem for a request that names an unknown server.
func NoServer() *Problem {
	p := CallerError(http.StatusNotFound, CodeRequest, "no server of this name is configured", "run {command} to list the configured servers", hint.Command{"servers"})
	p.Kind = KindNoServer
	return p
}

// ListLoading returns the problem for a request that needs the list of unsent studies before that has been read.
func ListLoading() *Problem {
	p := CallerError(http.StatusServiceUnavailable, CodeRequest, "the instance is still reading its list of unsent studies",
		"try again in a minute, or give the command a longer --timeout")
	p.Kind = KindListLoading
	p.RetryAfter = time.Second
	return p
}

// statusClientGone is the status with which nginx logs a client that has disconnected. No client
// ever receives it.
const statusClientGone = 499

// ClientGone returns the problem for a caller that disconnected before it got a response.
func ClientGone(cause error) *Problem {
	return &Problem{
		Code: CodeConnection, Side: SideCaller, Message: "the client disconnected", Cause: "the client closed the connection before the transfer was complete",
		Hints: []string{"no action is needed if a user cancelled the transfer; otherwise the client has stopped or timed out, and if its log shows a timeout, check why the archive is slow"},
		Err:   cause, Status: statusClientGone, Result: ResultClientGone,
	}
}

// FromTokenError converts an error of package tokens into the problem of a request to the named
// server.
func FromTokenError(server string, err error) *Problem {
	p := new(Problem)
	if given, ok := errors.AsType[*Problem](err); ok {
		*p = *given // Copy it, because all callers of a singleflight call share the error.
	} else if e, ok := errors.AsType[*tokens.Error](err); ok {
		*p = Problem{Code: string(e.Code), RetryAfter: e.RetryAfter, Err: e.Err, RemoteError: e.Words}
		p.Explain(hint.Of(e))
	} else {
		*p = Problem{Code: CodeAcquisition, Err: err}
	}
	p.Side, p.Result = SideToken, ResultNoToken
	if p.Message == "" {
		p.Message = fmt.Sprintf("no access token for server %q: %s", server, p.CodeInfo().Summary)
	}
	return p
}

// FromTokenStatus returns the problem of a source's last token request, or nil if that request
// did not fail.
func FromTokenStatus(status tokens.SourceStatus) *Problem {
	if status.LastError == "" {
		return nil
	}
	p := &Problem{Code: string(status.LastError), Side: SideToken}
	p.Explain(hint.Of(status.Err))
	return p
}
