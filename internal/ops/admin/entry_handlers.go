package admin

import (
	"encoding/json"
	"net/http"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/delivery/proxylist"
	"orthanc-oauth/internal/util/hint"
)

// This file has the routes through which the command resend works on single entries of the proxy's list.

// Confirmation is the request body of POST /dicomweb-oauth/unsent/confirm.
type Confirmation struct {
	ID       string    `json:"id"`
	FailedAt time.Time `json:"failed_at"`
}

var adviceOnChangedEntry = hint.Do("the entry has left the list or has failed again; run {command}", hint.Command{"unsent"})

// serveEntry responds with the record of an entry, which has no uploads if the entry has left the list.
func (a *adminHandler) serveEntry(w http.ResponseWriter, r *http.Request) {
	a.respondOK(w, a.cfg.Entry(r.URL.Query().Get("id")))
}

// serveConfirm removes an entry whose images the caller has found in the archive.
func (a *adminHandler) serveConfirm(w http.ResponseWriter, r *http.Request) {
	var body Confirmation
	if json.NewDecoder(r.Body).Decode(&body) != nil || body.ID == "" {
		a.respondWithProblem(w, "", problem.CallerError(http.StatusBadRequest, problem.CodeRequest, "the request body does not name an entry",
			`send a JSON object with "id" and "failed_at"`))
		return
	}
	err := a.cfg.Confirm(body.ID, body.FailedAt)
	a.respondWithResult(w, map[string]string{"status": "confirmed"}, explainBacklogError(err, adviceOnChangedEntry))
}

// serveExtend lists a study that the caller has found in a failed job.
func (a *adminHandler) serveExtend(w http.ResponseWriter, r *http.Request) {
	var body proxylist.JobStudy
	if json.NewDecoder(r.Body).Decode(&body) != nil || !orthancIDPattern.MatchString(body.Study) || len(body.Uploads) == 0 {
		a.respondWithProblem(w, "", problem.CallerError(http.StatusBadRequest, problem.CodeRequest, "the request body does not name a study and its uploads",
			`send a JSON object with "doubt", "study" and "partial_uploads"`))
		return
	}
	a.respondWithResult(w, map[string]string{"status": "extended"}, explainBacklogError(a.cfg.Extend(r.Context(), body), adviceOnChangedEntry))
}

// HoldRequest is the request body of POST /dicomweb-oauth/unsent/hold.
type HoldRequest struct {
	ID         string `json:"id"`
	WasDropped bool   `json:"dropped,omitempty"`
}

// serveHold holds an entry whose study was dropped, or is left out by the server's rules.
func (a *adminHandler) serveHold(w http.ResponseWriter, r *http.Request) {
	var body HoldRequest
	if json.NewDecoder(r.Body).Decode(&body) != nil || body.ID == "" {
		a.respondWithProblem(w, "", problem.CallerError(http.StatusBadRequest, problem.CodeRequest, "the request body does not name an entry", `send a JSON object with "id"`))
		return
	}
	a.respondWithResult(w, map[string]string{"status": "held"}, explainBacklogError(a.cfg.Hold(body.ID, body.WasDropped), adviceOnChangedEntry))
}
