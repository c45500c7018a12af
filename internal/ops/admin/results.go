package admin

import (
	"strings"

	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// This file defines the JSON data of the routes that package diagnosis does not supply.

// ReloadResult is the data of POST /dicomweb-oauth/reload.
type ReloadResult struct {
	Status  string   `json:"status"` // "reloaded"
	Summary string   `json:"summary"`
	Added   []string `json:"added,omitempty"` // server names
	Changed []string `json:"changed,omitempty"`
	Removed []string `json:"removed,omitempty"`
	Servers int      `json:"servers"` // the number of servers after the reload

	Settings []string       `json:"settings,omitempty"` // applied settings for which no server counts as changed
	Notes    []string       `json:"notes,omitempty"`    // as in Status
	Mentions []hint.Command `json:"mentions,omitempty"` // the commands in Notes
}

// String summarizes the changes in one line.
func (r ReloadResult) String() string {
	var parts []string
	for _, part := range []struct {
		label string
		names []string
	}{{"added", r.Added}, {"changed", r.Changed}, {"removed", r.Removed}, {"applied", r.Settings}} {
		if len(part.names) > 0 {
			parts = append(parts, part.label+": "+wording.AbbreviateNames(part.names))
		}
	}
	if len(parts) == 0 {
		parts = []string{"no server has changed"}
	}
	return strings.Join(append(parts, r.Notes...), "; ")
}

// Failures is the data of GET /dicomweb-oauth/failures.
type Failures struct {
	Failures []transfers.Failure `json:"failures"` // newest first, at most 64 for each server
	Total    map[string]int64    `json:"total"`    // since the start, by server
}
