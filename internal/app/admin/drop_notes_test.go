package admin

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/resend"
)

func TestDrop_NamesTheServersThatStillListADroppedStudy(t *testing.T) {
	harmless := []resend.Entry{
		{Server: "unrelated", Study: "c", State: resend.StateWaiting},
		{Server: "gone", Study: "a", State: resend.StateLost},
	}
	for want, entries := range map[string][]resend.Entry{
		"": harmless,
		"2 dropped studies are still unsent for offsite, pacs, and can be sent there": append([]resend.Entry{
			{Server: "pacs", Study: "a", State: resend.StateHeld},
			{Server: "offsite", Study: "a", State: resend.StateWaiting},
			{Server: "offsite", Study: "b", State: resend.StateWaiting},
		}, harmless...),
	} {
		dropped := resend.Selected{Studies: 2, Instances: 2, Names: []resend.StudyName{{Server: "pacs", Study: "a"}, {Server: "pacs", Study: "b"}}}
		h := newTestHandler(t, func(c *Config) {
			c.Backlog = &fakeBacklog{entries: entries, act: func(resend.Selection) (resend.Selected, error) { return dropped, nil }}
		})
		var response struct{ Data UnsentResult }
		w := serveRequest(t, h, http.MethodPost, routePrefix+"unsent/drop", `{"server": "pacs", "state": "waiting"}`, "Content-Type", "application/json")
		must(t, json.Unmarshal(w.Body.Bytes(), &response))
		result := response.Data
		wantEqual(t, "the notes", strings.Join(result.Notes, "|"), want)
		wantEqual(t, "the advice", len(result.NoteAdvice), len(result.Notes))
		wantEqual(t, "the summary has the note", strings.Contains(result.Summary, want), true)
		wantEqual(t, "the outcome", result.Outcome, "dropped 2 studies (2 images): a, b")
	}
}

func TestDrop_SaysWhatVerifyDoesNotKnow(t *testing.T) {
	for want, selected := range map[string]resend.Selected{
		"the drop of 2 studies is not recorded in Orthanc yet":         {Studies: 3, Unrecorded: 2},
		"Orthanc is read-only, so the drop of 1 study is not recorded": {Studies: 1, Unrecorded: 1, IsReadOnly: true},
	} {
		if summary := dropWithResult(t, selected).Summary; !strings.Contains(summary, want) {
			t.Errorf("no %q in %q", want, summary)
		}
	}
}

func TestUnsentActions_AcceptFurtherServersOnlyForTheDropOfOneStudy(t *testing.T) {
	for _, c := range []struct {
		action, body, want string
	}{
		{"drop", `{"server": "pacs", "study": "a", "also_for": ["offsite"]}`, "200 [offsite]"},
		{"drop", `{"server": "pacs", "also_for": ["offsite"]}`, "400 []"},
		{"drop", `{"also_for": ["offsite"]}`, "400 []"},
		{"drop", `{"server": "pacs", "study": "a", "also_for": [""]}`, "400 []"},
		{"drop", `{"server": "pacs", "study": "a", "also_for": ["removed"]}`, "404 []"},
		{"resend", `{"server": "pacs", "study": "a", "also_for": ["offsite"]}`, "400 []"},
		{"acknowledge", `{"server": "pacs", "study": "a", "also_for": ["offsite"]}`, "400 []"},
	} {
		var alsoFor []string
		h := newTestHandler(t, func(config *Config) {
			config.Backlog = &fakeBacklog{act: func(s resend.Selection) (resend.Selected, error) {
				alsoFor = s.AlsoFor
				return resend.Selected{}, nil
			}}
		})
		w := serveRequest(t, h, http.MethodPost, routePrefix+"unsent/"+c.action, c.body, "Content-Type", "application/json")
		wantEqual(t, c.action+" "+c.body, fmt.Sprint(w.Code, alsoFor), c.want)
	}
}

func TestDrop_AtASidecarIsRefusedUnlessRecordedOrForced(t *testing.T) {
	const recorded = `"recorded": {"entry": "2027-01-01T00:00:00Z"}`
	for _, c := range []struct {
		isSidecar      bool
		route, fields  string
		status, narrow int
	}{
		{true, "drop", `"server": "pacs"`, http.StatusConflict, 0},
		{true, "drop", `"force": false`, http.StatusConflict, 0},
		{true, "drop", `"recorded": null`, http.StatusBadRequest, 0},
		{true, "drop", `"force": true`, http.StatusOK, 0},
		{true, "drop", recorded, http.StatusOK, 1},
		{true, "acknowledge", `"server": "pacs"`, http.StatusOK, 0},
		{true, "acknowledge", recorded, http.StatusBadRequest, 0},
		{false, "drop", recorded, http.StatusBadRequest, 0},
	} {
		var selections []resend.Selection
		h := newTestHandler(t, func(config *Config) {
			config.Backlog = &fakeBacklog{capabilities: resend.Capabilities{Known: true, IsSidecar: c.isSidecar}, act: func(s resend.Selection) (resend.Selected, error) {
				selections = append(selections, s)
				return resend.Selected{}, nil
			}}
		})
		w := serveRequest(t, h, http.MethodPost, routePrefix+"unsent/"+c.route, `{"all": true, `+c.fields+`}`, "Content-Type", "application/json")
		hasActed := len(selections) > 0
		if w.Code != c.status || hasActed != (c.status == http.StatusOK) || hasActed && len(selections[0].Recorded) != c.narrow {
			t.Errorf("%+v: status %d, with the selections %+v", c, w.Code, selections)
		}
	}
}

func TestDescribeOtherImages_NamesEachServerInACommandOfItsOwn(t *testing.T) {
	const drop = "orthanc-oauth unsent drop "
	for want, givenUp := range map[string][]resend.StudyName{
		drop + "--server pacs --study a":                                              {{Server: "pacs", Study: "a"}},
		drop + "--server pacs --study STUDY":                                          {{Server: "pacs", Study: "a"}, {Server: "pacs", Study: "b"}},
		drop + "--server offsite --study a, then " + drop + "--server pacs --study a": {{Server: "pacs", Study: "a"}, {Server: "offsite", Study: "a"}},
	} {
		advice := DescribeOtherImages(givenUp, 3).Advice
		wantEqual(t, "the advice", advice, "to withhold them, drop the study a second time: "+want)
	}
}
