package node

import (
	"context"
	"errors"
	"net/http"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/tokens/provider/aws"
)

const findingSpool = "temporary folder"

// signingTransport signs requests to AWS. It reports a failure to buffer an upload as a problem of this
// instance, because the proxy would attribute any other error to the archive.
type signingTransport struct{ *aws.Transport }

// RoundTrip implements http.RoundTripper.
func (t signingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.Transport.RoundTrip(req)
	if _, ok := errors.AsType[*aws.SpoolError](err); ok {
		return nil, spoolProblem(err)
	}
	return resp, err
}

// spoolProblem explains an aws.SpoolError.
func spoolProblem(err error) *problem.Problem {
	p := &problem.Problem{
		Code: problem.CodeInternal, Side: problem.SideInstance, Result: problem.ResultLocalError, Message: err.Error(),
		Hints: []string{"make that folder writable and free up space in it, or name another folder in the environment variable TMPDIR (on Windows, TMP) and restart; a read-only container needs a volume there"},
	}
	if errors.Is(err, aws.ErrSpoolFull) {
		p.StudySpecific = true
		p.Hints = []string{"send fewer images at a time, or use fewer parallel transfers (ConcurrentJobs in Orthanc)"}
	}
	return p
}

// spoolChecks returns a check of the temporary folder if the server's uploads are buffered there. A test
// query has no body, so it succeeds without that folder.
func (s *serverState) spoolChecks(group string) []doctor.Check {
	s.mu.Lock()
	signer, isSigned := s.transport.(signingTransport)
	s.mu.Unlock()
	if !isSigned {
		return nil
	}
	return []doctor.Check{{Group: group, Name: findingSpool, Run: func(context.Context) []doctor.Finding {
		dir, err := signer.CheckSpool()
		if err != nil {
			p := spoolProblem(err)
			return []doctor.Finding{{Name: findingSpool, State: doctor.StateFailed, Observed: p.Reason(), Fix: p.Remedy().Advice}}
		}
		return []doctor.Finding{{Name: findingSpool, State: doctor.StateOK, Observed: "uploads can be buffered in " + dir}}
	}}}
}
