package admin

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/internal/util/hint"
)

func TestDrop_NamesTheServersThatStillListADroppedStudy(t *testing.T) {
	harmless := []resend.Entry{
		{Server: "unrelated", Study: "c", State: resend.StateWaiting},
		{Server: "gone", Study: "a", State: resend.StateLost},
	}
	for want, entries := range map[string][]resend.Entry{
		"": harmless,
		"a dropped study is still unsent or queued for offsite, and can be sent there": append([]resend.Entry{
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
		wantEqual(t, "the notes", strings.Join(result.Notes[:len(result.Notes)-2], "|"), want)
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

func TestDrop_SaysWhatBecomesOfFurtherImages(t *testing.T) {
	const study = "27f7126f-4f66fb14-03f4081b-f9341db2-53925988"
	const inForce = ", and what has arrived stays in the archive; an earlier withholding and the server's rules stay in force, and "
	one := []resend.StudyName{{Server: "pacs", Study: study}}
	two := []resend.StudyName{one[0], {Server: "pacs", Study: "b"}}
	for _, c := range []struct {
		selected      resend.Selected
		note, command string
	}{
		{resend.Selected{Names: one, Withheld: one}, "the study is withheld from pacs, but a user or a site's own script can still send it", study},
		{resend.Selected{Names: one, Withheld: one, GivenUp: one}, "the study is withheld from pacs", study},
		{resend.Selected{Names: one, GivenUp: one}, "only the rejected images were given up" + inForce + "the other and later images are sent unless", study},
		{resend.Selected{Names: two, GivenUp: one}, "withholds no study from pacs" + inForce + "later images are sent unless", "STUDY"},
	} {
		c.selected.Studies = len(c.selected.Names)
		result := dropWithResult(t, c.selected)
		if len(result.Notes) != 2 || !strings.Contains(result.Notes[0], c.note) || !strings.Contains(result.Notes[0], "what has arrived stays in the archive") {
			t.Fatalf("for %+v, the notes are %q", c.selected, result.Notes)
		}
		drop := "orthanc-oauth unsent drop --study " + c.command
		wantEqual(t, "the advice ends with the command", strings.HasSuffix(result.NoteAdvice[0], drop+" --withhold"), true)
		wantEqual(t, "the way back", result.Notes[1]+"; "+result.NoteAdvice[1], "an undo removes this drop, and also any earlier drop or withholding; only if the study belongs in pacs, run "+drop+" --undo --server pacs")
	}
}

func TestDrop_NamesTheUndoInItsNotesAndInOneLogLine(t *testing.T) {
	const study = "27f7126f-4f66fb14-03f4081b-f9341db2-53925988"
	const undo = "orthanc-oauth unsent drop --study " + study + " --undo"
	const withheldLine, droppedLine = `msg="a study was withheld on request" study=`, `msg="unsent studies were dropped on request" studies=`
	names := []resend.StudyName{{Server: "pacs", Study: study}, {Server: "offsite", Study: study}}
	listed := resend.Selected{Studies: 2, Instances: 3, Names: names, Withheld: names}
	for name, c := range map[string]struct {
		fields   string
		selected resend.Selected
		line     string
		commands []string
	}{
		"withheld without an entry": {`"withheld": true, "study": "` + study + `"`, resend.Selected{}, withheldLine + study + ` server="every server" instances=0`, []string{undo}},
		"withheld while listed":     {`"withheld": true, "study": "` + study + `"`, listed, withheldLine + study + ` server="every server" instances=3`, []string{undo}},
		"withheld from one server": {
			`"withheld": true, "server": "pacs", "study": "` + study + `"`, resend.Selected{}, withheldLine + study + " server=pacs", []string{undo + " --server pacs"},
		},
		"withheld by a text that is no ID": {
			`"withheld": true, "study": "Doe^Jane"`, resend.Selected{}, withheldLine + "STUDY", []string{"orthanc-oauth unsent drop --study STUDY --undo"},
		},
		"dropped for two servers": {
			`"force": true, "study": "` + study + `"`, listed, droppedLine + `2 instances=3 study_ids="` + study + " for pacs, " + study + ` for offsite"`,
			[]string{undo + " --server offsite", undo + " --server pacs"},
		},
		"nothing to drop": {fields: `"force": true, "all": true`},
	} {
		for _, isSidecar := range []bool{false, true} {
			var log logtest.Buffer
			h := newTestHandler(t, func(config *Config) {
				config.Log = log.Logger(slog.LevelWarn)
				config.Backlog = &fakeBacklog{capabilities: resend.Capabilities{Known: true, IsSidecar: isSidecar}, act: func(s resend.Selection) (resend.Selected, error) {
					if c.selected.Studies == 0 && s.Study != "" {
						return c.selected, resend.ErrNoMatch
					}
					return c.selected, nil
				}}
			})
			var response struct{ Data UnsentResult }
			w := serveRequest(t, h, http.MethodPost, routePrefix+"unsent/drop", "{"+c.fields+"}", "Content-Type", "application/json")
			must(t, json.Unmarshal(w.Body.Bytes(), &response))
			if c.line == "" {
				wantEqual(t, name+": the log and the advice", log.String()+strings.Join(response.Data.NoteAdvice, ""), "")
				continue
			}
			const wantHint = "unsent drop --study STUDY --undo --server SERVER"
			if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, c.line) || !strings.Contains(got, wantHint) || strings.Contains(got, "Doe") {
				t.Errorf("%s: the log is %q, want one line with %q and %q, and no patient's name", name, got, c.line, wantHint)
			}
			var advised []string
			for _, advice := range response.Data.NoteAdvice[1:] {
				_, command, _ := strings.Cut(advice, ", run ")
				advised = append(advised, command)
			}
			wantEqual(t, name+": the further advice", strings.Join(advised, "|"), strings.Join(c.commands, "|"))
			wantEqual(t, name+": the undo is mentioned", strings.HasSuffix(hint.Join(response.Data.Mentions, "|"), strings.Join(c.commands, "|")), true)
			wantEqual(t, name+": the note names the scripts", strings.Contains(response.Data.Notes[0], "a user or a site's own script can still send it"), true)
		}
	}
}

func TestDrop_OfAWithheldStudyNeedsNoEntry(t *testing.T) {
	for request, want := range map[[2]string]string{
		{"drop", `"study": "a"`}:                   "200 withheld study a from every server",
		{"drop", `"study": "a", "server": "pacs"`}: "200 withheld study a from pacs",
		{"drop", `"study": "a", "state": "held"`}:  "400 ",
		{"drop", `"all": true`}:                    "400 ",
		{"resend", `"study": "a"`}:                 "400 ",
	} {
		for _, isSidecar := range []bool{false, true} {
			h := newTestHandler(t, func(config *Config) {
				config.Backlog = &fakeBacklog{capabilities: resend.Capabilities{Known: true, IsSidecar: isSidecar}, act: func(s resend.Selection) (resend.Selected, error) {
					wantEqual(t, "IsWithheld", s.IsWithheld, true)
					return resend.Selected{}, resend.ErrNoMatch
				}}
			})
			var response struct{ Data UnsentResult }
			w := serveRequest(t, h, http.MethodPost, routePrefix+"unsent/"+request[0], `{"withheld": true, `+request[1]+`}`, "Content-Type", "application/json")
			must(t, json.Unmarshal(w.Body.Bytes(), &response))
			wantEqual(t, fmt.Sprint(request), fmt.Sprint(w.Code, " ", response.Data.Outcome), want)
		}
	}
}
