package admin

import (
	"errors"
	"net/http"

	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/app/reply"
)

func (a *admin) fail(w http.ResponseWriter, server string, f *problem.Trouble) {
	reply.Fail(w, a.cfg.Version, server, f)
}

func (a *admin) ok(w http.ResponseWriter, data any) {
	reply.JSON(w, a.cfg.Version, http.StatusOK, data)
}

// answer says what came of one of Config's functions.
func (a *admin) answer(w http.ResponseWriter, data any, err error) {
	switch f, known := errors.AsType[*problem.Trouble](err); {
	case err == nil:
		a.ok(w, data)
	case known:
		a.fail(w, "", f)
	case errors.Is(err, ErrUnknownServer):
		a.fail(w, "", problem.Own(http.StatusNotFound, problem.CodeRequest, "no server of this name is configured", "orthanc-oauth servers lists them"))
	default:
		a.fail(w, "", &problem.Trouble{Code: problem.CodeInternal, Err: err})
	}
}

// turnAway refuses a stranger, and notes it.
func (a *admin) turnAway(w http.ResponseWriter, r *http.Request, f *problem.Trouble) {
	a.refused.Note(a.cfg.Log, r, f.Text())
	a.fail(w, "", f)
}
