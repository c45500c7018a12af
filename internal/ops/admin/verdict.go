package admin

import (
	"net/http"

	"orthanc-oauth/internal/datapath/problem"
)

// Verdict says what a server's rules make of a study.
type Verdict string

// The verdicts. Copies of forward.lua depend on these words.
const (
	VerdictSelected   Verdict = "selected"
	VerdictLeftOut    Verdict = "left_out"
	VerdictUnreadable Verdict = "unreadable" // The study has been listed as unsent, unless it was deleted.
)

// serveVerdict answers forward.lua. It is a GET route without a limit on its callers, because the script cannot
// repeat a request that was turned away. It can list a study, so it refuses cross-site requests like an action.
func (a *adminHandler) serveVerdict(w http.ResponseWriter, r *http.Request) {
	study := r.URL.Query().Get("study")
	switch refusal := checkCrossSite(r); {
	case refusal != nil:
		a.denyAccess(w, r, refusal)
	case !orthancIDPattern.MatchString(study):
		a.respondWithProblem(w, "", problem.CallerError(http.StatusBadRequest, problem.CodeRequest, "the request does not name a study", "add ?study= with Orthanc's ID of the study"))
	default:
		a.respondOK(w, map[string]Verdict{"verdict": a.cfg.Judge(r.Context(), r.PathValue("server"), study)})
	}
}
