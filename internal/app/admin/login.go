package admin

import (
	"net/http"

	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/netx/httpauth"
)

func (a *admin) link(w http.ResponseWriter, r *http.Request) {
	code, ok := a.cfg.Operators.link(r)
	if !ok {
		a.turnAway(w, r, noLink("the admin token is required"))
		return
	}
	a.ok(w, map[string]string{"link": "enter?code=" + code}) // relative to the page
}

func (a *admin) enter(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodHead { // of a program that looks where links lead
		return
	}
	if !a.cfg.Operators.enter(w, r) {
		a.turnAway(w, r, noLink("this link has been used, or is older than a minute"))
		return
	}
	a.cfg.Log.Info("browser let in by a link", "event", "session_began", "address", httpauth.Address(r))
	w.Header().Set("Location", "./") // whatever path a proxy has put before it
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(http.StatusSeeOther)
}

func (a *admin) leave(w http.ResponseWriter, r *http.Request) {
	a.cfg.Operators.leave(w, r)
	a.ok(w, map[string]string{"status": "logged out"})
}

func noLink(why string) *problem.Trouble {
	return problem.Own(http.StatusUnauthorized, problem.CodeCredentials, why, "orthanc-oauth ui --token-file FILE prints a link")
}
