package problem

import (
	"errors"
	"fmt"

	"orthanc-oauth/tokens"
)

// CallerError returns the problem for a request that is refused locally, without any fault of the
// archive or the identity provider.
func Own(status int, code, message, advice string) *Trouble {
	return &Trouble{Code: code, Half: Caller, Message: message, Do: []string{advice}, Status: status}
}

// statusClientGone is the status with which nginx logs a client that has disconnected. No client
// ever receives it.
const statusClientGone = 499

// ClientGone returns the problem for a caller that disconnected before it got a response.
func ClientGone(cause error) *Trouble {
	return &Trouble{
		Code: CodeConnection, Half: Caller, Message: "the client disconnected", Cause: "the client gave up before the DICOMweb server had answered",
		Do:  []string{"Orthanc does so after Timeout of the server, or Proxy.TimeoutSeconds: raise it, or find out why the archive is slow"},
		Err: cause, Status: statusClientGone, Result: "client_gone",
	}
}

// FromTokenError converts an error of package tokens into the problem of a request to the named
// server.
func NoToken(server string, err error) *Trouble {
	p := new(Trouble)
	if given, ok := errors.AsType[*Trouble](err); ok {
		*p = *given // Copy it, because all callers of a singleflight call share the error.
	} else if e, ok := errors.AsType[*tokens.Error](err); ok {
		*p = Trouble{Code: string(e.Code), RetryAfter: e.RetryAfter, Err: e.Err, Words: e.Words}
		p.Because(e.Hint)
	} else {
		*p = Trouble{Code: CodeAcquisition, Err: err}
	}
	p.Half, p.Result = Token, "no_token"
	if p.Message == "" {
		p.Message = fmt.Sprintf("no access token for server %q: %s", server, p.Kind().Summary)
	}
	return p
}

// FromTokenStatus returns the problem of a source's last token request, or nil if that request
// did not fail.
func FromTokenStatus(status tokens.SourceStatus) *Trouble {
	if status.LastError == "" {
		return nil
	}
	p := &Trouble{Code: string(status.LastError), Half: Token}
	p.Because(status.Hint)
	return p
}
