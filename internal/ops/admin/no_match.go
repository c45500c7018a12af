package admin

import (
	"net/http"
	"path"
	"regexp"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/util/hint"
)

var orthancIDPattern = regexp.MustCompile(`^([0-9a-f]{8}-){4}[0-9a-f]{8}$`)

// IsOrthancID reports whether a text has the form of an ID of Orthanc.
func IsOrthancID(text string) bool { return orthancIDPattern.MatchString(text) }

// adviseOnNoMatch explains why an action has not found its study. Often the list has changed since the operator read it.
func (a *adminHandler) adviseOnNoMatch(r *http.Request, s resend.Selection) hint.Remedy {
	const rule = "only lost and unchecked studies can be acknowledged, and lost ones cannot be resent or dropped"
	if !orthancIDPattern.MatchString(s.Study) {
		return hint.Do("run {command} to see the studies and their states; select a study by the Orthanc ID in its column STUDY, not by its accession number; "+rule, hint.Command{"unsent"})
	}
	isUnchecked := false
	for _, e := range a.cfg.Backlog.List(r.Context()) {
		if s.Server != "" && s.Server != e.Server {
			continue
		}
		if e.Study == s.Study && e.State == resend.StateWaiting && s.State == "" && path.Base(r.URL.Path) == "drop" {
			return hint.Do(adviceOnRest) // See proxylist.Record.IsKeptBy.
		}
		if e.Study == s.Study {
			return hint.Do("study " + s.Study + " is " + string(e.State) + "; " + rule)
		}
		isUnchecked = isUnchecked || e.State == resend.StateUnchecked && e.Study == ""
	}
	if path.Base(r.URL.Path) == "acknowledge" {
		return hint.Do("if study " + s.Study + " was lost, somebody has acknowledged it already")
	}
	if isUnchecked {
		return hint.Do("study " + s.Study + " is not in the list, but the list has an unchecked entry, so a failed job may have had the study; check the archive, and read what resend and send offer before you consent")
	}
	return hint.Do("if study " + s.Study + " was unsent, it has probably been sent in the meantime, unless somebody has dropped or withheld it; check the archive")
}
