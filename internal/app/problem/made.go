package problem

import (
	"errors"
	"fmt"

	"orthanc-oauth/tokens"
)

// Own is about a request that goes nowhere, by no fault of anybody else's.
func Own(status int, code, message, advice string) *Trouble {
	return &Trouble{Code: code, Half: Caller, Message: message, Do: []string{advice}, Status: status}
}

// statusClientGone is nginx's: nobody is left to read it.
const statusClientGone = 499

// ClientGone is for a caller that did not wait for its answer.
func ClientGone(cause error) *Trouble {
	return &Trouble{
		Code: CodeConnection, Half: Caller, Message: "the client disconnected", Cause: "the client gave up before the DICOMweb server had answered",
		Do:  []string{"Orthanc does so after Timeout of the server, or Proxy.TimeoutSeconds: raise it, or find out why the archive is slow"},
		Err: cause, Status: statusClientGone, Result: "client_gone",
	}
}

// NoToken is what an error of package tokens means for a request to a server.
func NoToken(server string, err error) *Trouble {
	p := new(Trouble)
	if given, ok := errors.AsType[*Trouble](err); ok {
		*p = *given // shared with the other waiters of a flight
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
