package admin

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"orthanc-oauth/internal/delivery/resend"
)

func TestSnapshot_OfALongListFitsIntoARequest(t *testing.T) {
	var selection resend.Selection
	backlog := &fakeBacklog{act: func(s resend.Selection) (resend.Selected, error) {
		selection = s
		return resend.Selected{}, nil
	}}
	for i := range maxSnapshotEntries + 3 {
		backlog.entries = append(backlog.entries, resend.Entry{Server: "pacs", Study: fmt.Sprint(i), State: resend.StateHeld})
	}
	h := newTestHandler(t, func(c *Config) { c.Backlog = backlog })
	var list struct{ Data UnsentList }
	must(t, json.Unmarshal(serveRequest(t, h, http.MethodGet, routePrefix+"unsent?snapshot&limit=0", "").Body.Bytes(), &list))
	body, err := json.Marshal(map[string]any{"state": "held", "snapshot": list.Data.Snapshot.ID})
	must(t, err)
	var result struct{ Data UnsentResult }
	must(t, json.Unmarshal(serveRequest(t, h, http.MethodPost, routePrefix+"unsent/drop", string(body), "Content-Type", "application/json").Body.Bytes(), &result))
	wantEqual(t, "the total", list.Data.Snapshot.Total, maxSnapshotEntries)
	wantEqual(t, "the counted entries", len(selection.Counted), maxSnapshotEntries)
	wantEqual(t, "the oldest is counted", selection.Counted[backlog.entries[0].Fingerprint()], true)
	wantEqual(t, "the entries that are left", result.Data.LeftUncounted, 3)
}

func TestSnapshot_ThatIsMalformedNeverSelectsEverything(t *testing.T) {
	h := newTestHandler(t, func(c *Config) { c.Backlog = new(fakeBacklog) })
	for _, fields := range []string{`"snapshot": ""`, `"snapshot": null`, `"snapshot": "AAAA"`, `"snapshot": "?"`, `"snapshot": {}`} {
		w := serveRequest(t, h, http.MethodPost, routePrefix+"unsent/drop", `{"all": true, `+fields+`}`, "Content-Type", "application/json")
		wantEqual(t, fields, w.Code, http.StatusBadRequest)
	}
}
