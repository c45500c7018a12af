package admin

import (
	"net/http"
	"strings"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/util/wording"
)

// serveLoginLink returns a single-use login link to a caller that has the admin token.
func (a *adminHandler) serveLoginLink(w http.ResponseWriter, r *http.Request) {
	code, ok := a.cfg.Auth.newLoginCode(r)
	if !ok {
		a.denyAccess(w, r, loginProblem("the admin token is required"))
		return
	}
	a.respondOK(w, map[string]string{"link": "enter?code=" + code}) // relative to the web page
}

// serveLogin redeems a login link, sets the session cookie and redirects to the web page.
func (a *adminHandler) serveLogin(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodHead { // A link checker must not use up the link.
		return
	}
	if !a.cfg.Auth.logIn(w, r) {
		const reason = "this login link has already been used or is more than a minute old"
		a.denyPage(w, r, loginProblem(reason), wording.Capitalize(reason)+".")
		return
	}
	a.cfg.Log.Info("browser logged in with a login link", "event", "session_began", "address", httpauth.Address(r))
	w.Header().Set("Location", "./") // It is relative, because a reverse proxy may have added a path prefix.
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(http.StatusSeeOther)
}

func (a *adminHandler) serveLogout(w http.ResponseWriter, r *http.Request) {
	a.cfg.Auth.logOut(w, r)
	a.respondOK(w, map[string]string{"status": "logged out"})
}

// loginCommand names the sidecar, because the command would otherwise call Orthanc's port.
const loginCommand = "orthanc-oauth ui --sidecar on the sidecar's machine, or orthanc-oauth ui --token-file FILE URL with the sidecar's URL"

const loginAdvice = "to get a new login link, run " + loginCommand

func loginProblem(reason string) *problem.Problem {
	return problem.CallerError(http.StatusUnauthorized, problem.CodeCredentials, reason, loginAdvice)
}

// denyPage is like denyAccess for the addresses that people open in a browser. A browser gets the
// sentence and the advice as plain text instead of JSON.
func (a *adminHandler) denyPage(w http.ResponseWriter, r *http.Request, f *problem.Problem, sentence string) {
	if !strings.HasPrefix(r.Header.Get("Accept"), "text/html,application/xhtml+xml") { // Some HTTP libraries also accept text/html.
		a.denyAccess(w, r, f)
		return
	}
	a.denials.Record(a.cfg.Log, r, f.SafeMessage())
	w.Header().Set("Cache-Control", "no-store")
	http.Error(w, sentence+"\n\n"+wording.Capitalize(loginAdvice), f.StatusCode())
}
