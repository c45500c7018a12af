package admin

import (
	"errors"
	"io"
	"net/http"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/reply"
)

func (a *adminHandler) respondWithProblem(w http.ResponseWriter, server string, f *problem.Problem) {
	reply.Fail(w, a.cfg.Version, server, f)
}

func (a *adminHandler) respondOK(w http.ResponseWriter, data any) {
	reply.JSON(w, a.cfg.Version, http.StatusOK, data)
}

// respondWithResult sends the result of one of Config's functions: data if err is nil, and
// otherwise the matching error response.
func (a *adminHandler) respondWithResult(w http.ResponseWriter, data any, err error) {
	switch f, known := errors.AsType[*problem.Problem](err); {
	case err == nil:
		a.respondOK(w, data)
	case known:
		a.respondWithProblem(w, "", f)
	case errors.Is(err, ErrUnknownServer):
		a.respondWithProblem(w, "", problem.NoServer())
	default:
		a.respondWithProblem(w, "", &problem.Problem{Code: problem.CodeInternal, Err: err})
	}
}

// denyAccess sends a 401 or 403 and logs the denial.
func (a *adminHandler) denyAccess(w http.ResponseWriter, r *http.Request, f *problem.Problem) {
	a.denials.Record(a.cfg.Log, r, f.SafeMessage())
	a.respondWithProblem(w, "", f)
}

// headResponseWriter discards the body of the response to a HEAD request, because not every host
// does so itself.
type headResponseWriter struct{ http.ResponseWriter }

// Write implements io.Writer.
func (h headResponseWriter) Write(p []byte) (int, error) { return io.Discard.Write(p) }
