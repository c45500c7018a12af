package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/ops/diagnosis"
)

// fakeBacklog reports fixed data. Every server except "unknown" and "removed" is configured.
type fakeBacklog struct {
	entries      []resend.Entry
	summary      resend.Summary
	capabilities resend.Capabilities
	act          func(resend.Selection) (resend.Selected, error) // handles all three actions; may be nil
}

func (b *fakeBacklog) ServersQueuing(string) []string { return nil }

func (b *fakeBacklog) AwaitLoaded(context.Context) {}

func (b *fakeBacklog) List(context.Context) []resend.Entry { return slices.Clone(b.entries) }
func (b *fakeBacklog) Summary() resend.Summary             { return b.summary }
func (b *fakeBacklog) Progress() resend.Progress           { return resend.Progress{} }
func (b *fakeBacklog) Capabilities() resend.Capabilities   { return b.capabilities }
func (b *fakeBacklog) IsConfigured(name string) bool       { return name != "unknown" && name != "removed" }

func (b *fakeBacklog) Resend(_ context.Context, s resend.Selection) (resend.Selected, error) {
	if b.act == nil {
		return resend.Selected{}, nil
	}
	return b.act(s)
}

func (b *fakeBacklog) Drop(ctx context.Context, s resend.Selection) (resend.Selected, error) {
	return b.Resend(ctx, s)
}

func (b *fakeBacklog) Acknowledge(ctx context.Context, s resend.Selection) (resend.Selected, error) {
	return b.Resend(ctx, s)
}

func TestUnsentActions_NeverSelectMoreThanWasMeant(t *testing.T) {
	for body, want := range map[string]struct {
		status   int
		selected *resend.Selection
	}{
		`{"all": true}`: {200, &resend.Selection{}},
		`{"server": "pacs", "study": "s", "state": "held"}`: {200, &resend.Selection{Server: "pacs", Study: "s", State: resend.StateHeld}},
		`{"server": "removed"}`:                             {200, &resend.Selection{Server: "removed"}},
		`{"server": "unknown"}`:                             {404, nil},
		``:                                                  {400, nil},
		`{}`:                                                {400, nil},
		`null`:                                              {400, nil},
		`{"all": false}`:                                    {400, nil},
		`{"server": ""}`:                                    {400, nil},
		`{"server": "pacs", "study": ""}`:                   {400, nil},
		`{"server": "pacs", "study": null}`:                 {400, nil},
		`{"server": "pacs", "studies": ["s"]}`:              {400, nil},
		`{"server": "pacs", "state": "Held"}`:               {400, nil},
		`{"server": "pacs"} {"study": "s"}`:                 {400, nil},
	} {
		for _, action := range []string{"resend", "drop", "acknowledge"} {
			var selected *resend.Selection
			h := newTestHandler(t, func(c *Config) {
				c.Backlog = &fakeBacklog{
					summary: resend.Summary{Servers: map[string]resend.ServerSummary{"removed": {}}},
					act: func(s resend.Selection) (resend.Selected, error) {
						selected = &s
						return resend.Selected{}, nil
					},
				}
			})
			w := serveRequest(t, h, http.MethodPost, routePrefix+"unsent/"+action, body, "Content-Type", "application/json")
			wantEqual(t, action+" "+body, w.Code, want.status)
			wantEqual(t, action+" "+body, fmt.Sprintf("%+v", selected), fmt.Sprintf("%+v", want.selected))
		}
	}
}

func TestUnsentActions_SayWhatIsNotListedYet(t *testing.T) {
	const (
		incomplete = "; the list is incomplete, because studies are still being added to it (repeat the command in a few seconds)"
		unfinished = "; Orthanc has 2 unfinished upload jobs, which this does not cover (see orthanc-oauth status)"
	)
	for _, c := range []struct {
		action, server string
		selected       resend.Selected
		want           string
	}{
		{"resend", "idle", resend.Selected{}, "no study to resend"},
		{"resend", "busy", resend.Selected{}, "no study to resend" + unfinished},
		{"drop", "busy", resend.Selected{}, "no waiting or held study to drop" + strings.Replace(unfinished, "see orthanc-oauth status", AdviceOnJobsAfterDrop, 1)},
		{"resend", "idle", resend.Selected{AwaitsFormerQueue: true}, "any images that were queued when Forward was turned off are sent as they enter the list"},
		{"resend", "idle", resend.Selected{IsListIncomplete: true}, "no study to resend" + incomplete},
		{"drop", "idle", resend.Selected{IsListIncomplete: true}, "no waiting or held study to drop" + incomplete},
	} {
		busy := resend.ServerSummary{UnfinishedJobs: resend.JobCounts{Total: 2}}
		h := newTestHandler(t, func(config *Config) {
			config.Backlog = &fakeBacklog{
				summary: resend.Summary{Servers: map[string]resend.ServerSummary{"idle": {}, "busy": busy}, Total: busy},
				act:     func(resend.Selection) (resend.Selected, error) { return c.selected, nil },
			}
		})
		var response struct{ Data UnsentResult }
		w := serveRequest(t, h, http.MethodPost, routePrefix+"unsent/"+c.action, `{"server": "`+c.server+`"}`, "Content-Type", "application/json")
		must(t, json.Unmarshal(w.Body.Bytes(), &response))
		wantEqual(t, c.action+" "+c.server, response.Data.Summary, c.want)
		wantEqual(t, "notes", len(response.Data.Notes), strings.Count(c.want, "; "))
	}
}

func TestDrop_WarnsOfUnfinishedJobsWhateverItSelects(t *testing.T) {
	busy := resend.ServerSummary{UnfinishedJobs: resend.JobCounts{Total: 2}}
	h := newTestHandler(t, func(config *Config) {
		config.Backlog = &fakeBacklog{
			summary: resend.Summary{Servers: map[string]resend.ServerSummary{"idle": {}, "busy": busy}, Total: busy},
			act:     func(resend.Selection) (resend.Selected, error) { return resend.Selected{Studies: 1, Instances: 1}, nil },
		}
	})
	for _, c := range []struct {
		action, selection string
		wantNote          bool
	}{
		{"drop", `{"study": "s"}`, true},
		{"drop", `{"study": "s", "server": "busy"}`, true},
		{"drop", `{"state": "held"}`, true},
		{"drop", `{"study": "s", "server": "idle"}`, false},
		{"resend", `{"study": "s"}`, false},
	} {
		var response struct{ Data UnsentResult }
		w := serveRequest(t, h, http.MethodPost, routePrefix+"unsent/"+c.action, c.selection, "Content-Type", "application/json")
		wantEqual(t, "status", w.Code, http.StatusOK)
		must(t, json.Unmarshal(w.Body.Bytes(), &response))
		wantEqual(t, c.action+" "+c.selection, strings.Contains(response.Data.Summary, "2 unfinished upload jobs"), c.wantNote)
	}
}

func TestUnsent_SelectsAnEntryWithoutAServerAndAdvisesVerify(t *testing.T) {
	var selected resend.Selection
	h := newTestHandler(t, func(c *Config) {
		c.Backlog = &fakeBacklog{
			entries: []resend.Entry{{Server: "pacs", Study: "s", State: resend.StateLost}, {State: resend.StateLost, UnknownJobs: 3}},
			summary: resend.Summary{Servers: map[string]resend.ServerSummary{"pacs": {}, "": {}}},
			act: func(s resend.Selection) (resend.Selected, error) {
				selected = s
				return resend.Selected{}, nil
			},
		}
	})
	var response struct{ Data UnsentList }
	must(t, json.Unmarshal(serveRequest(t, h, http.MethodGet, routePrefix+"unsent?server=unknown", "").Body.Bytes(), &response))
	if got := response.Data.Studies; len(got) != 1 || got[0].UnknownJobs != 3 || !strings.Contains(got[0].Advice, "orthanc-oauth verify") {
		t.Errorf("%+v", got)
	}
	serveRequest(t, h, http.MethodPost, routePrefix+"unsent/acknowledge", `{"server": "unknown"}`, "Content-Type", "application/json")
	wantEqual(t, "selection", fmt.Sprint(selected), fmt.Sprint(resend.Selection{Server: resend.Unknown}))
}

func TestUnsent_IsFilteredAndPaged(t *testing.T) {
	backlog := &fakeBacklog{entries: []resend.Entry{{Server: "other", Study: "held", State: resend.StateHeld, Hold: resend.HoldPaused}}}
	for i := range MaxUnsentPage + 1 {
		backlog.entries = append(backlog.entries, resend.Entry{Server: "pacs", Study: fmt.Sprint(i), State: resend.StateWaiting})
	}
	h := newTestHandler(t, func(c *Config) { c.Backlog = backlog })
	for query, want := range map[string]string{
		"":                         "500 of 20002 from held",
		"limit=99999":              "20000 of 20002 from held",
		"state=held":               "1 of 1 from held",
		"server=pacs&offset=20000": "1 of 20001 from 20000",
		"offset=3&limit=2":         "2 of 20002 from 2",
		"study=500":                "1 of 1 from 500",
		"offset=99999":             "0 of 20002",
	} {
		var response struct{ Data UnsentList }
		must(t, json.Unmarshal(serveRequest(t, h, http.MethodGet, routePrefix+"unsent?"+query, "").Body.Bytes(), &response))
		got := fmt.Sprintf("%d of %d", len(response.Data.Studies), response.Data.Total)
		if len(response.Data.Studies) > 0 {
			got += " from " + response.Data.Studies[0].Study
		}
		wantEqual(t, query, got, want)
	}
	for query, status := range map[string]int{"state=x": 400, "offset=-1": 400, "limit=x": 400, "server=a&server=b": 400, "server=unknown": 404} {
		wantEqual(t, query, serveRequest(t, h, http.MethodGet, routePrefix+"unsent?"+query, "").Code, status)
	}
}

func TestResend_NamesWhatItDoesNotSend(t *testing.T) {
	h := newTestHandler(t, func(c *Config) {
		c.Backlog = &fakeBacklog{
			summary:      resend.Summary{Total: resend.ServerSummary{Lost: resend.Counts{Studies: 1}}},
			capabilities: resend.Capabilities{Known: true, TracksFailedJobs: true, DICOMwebVersion: "1.20"},
			act: func(resend.Selection) (resend.Selected, error) {
				return resend.Selected{Studies: 3, Instances: 7, LeftHeld: 2}, nil
			},
		}
	})
	body := serveRequest(t, h, http.MethodPost, routePrefix+"resend", "").Body.String()
	for _, want := range []string{`"status":"resent"`, `"sent":3`, "resending 3 studies (7 images)", "2 held studies were not sent", "1 unsent study is lost"} {
		if !strings.Contains(body, want) {
			t.Errorf("no %q in %s", want, body)
		}
	}
}

func TestResend_SaysThatItHasLeftADroppedStudy(t *testing.T) {
	const dropped = "1 held study was not sent, because it was dropped earlier"
	for want, selected := range map[string]resend.Selected{
		dropped: {LeftHeld: 1, LeftDropped: 1},
		"2 held studies were not sent|" + dropped: {LeftHeld: 3, LeftDropped: 1},
	} {
		h := newTestHandler(t, func(c *Config) {
			c.Backlog = &fakeBacklog{act: func(resend.Selection) (resend.Selected, error) { return selected, nil }}
		})
		for route, body := range map[string]string{"unsent/resend": `{"state": "held"}`, "jobs/1/resend": ""} {
			var response struct{ Data UnsentResult }
			w := serveRequest(t, h, http.MethodPost, routePrefix+route, body, "Content-Type", "application/json")
			must(t, json.Unmarshal(w.Body.Bytes(), &response))
			wantEqual(t, route+": status", w.Code, http.StatusOK)
			wantEqual(t, route+": notes", strings.Join(response.Data.Notes, "|"), want)
			wantEqual(t, route+": left_held", response.Data.LeftHeld, selected.LeftHeld)
			wantEqual(t, route+": the advice names the undo", strings.HasSuffix(response.Data.Summary, "orthanc-oauth unsent drop --study STUDY --undo --server SERVER)"), true)
		}
	}
}

func TestResendAndDrop_NameTheQueueOfForward(t *testing.T) {
	h := newTestHandler(t, func(c *Config) {
		c.Backlog = &fakeBacklog{act: func(resend.Selection) (resend.Selected, error) { return resend.Selected{}, nil }}
		c.Servers = func(context.Context) []diagnosis.ServerStatus {
			return []diagnosis.ServerStatus{{Name: "pacs", Forward: &diagnosis.ForwardStatus{Instances: 8, ArrivingStudies: 2}}, {Name: "other"}}
		}
	})
	for _, action := range []string{"resend", "drop"} {
		for selection, isNamed := range map[string]bool{`{"all": true}`: true, `{"server": "pacs"}`: true, `{"server": "other"}`: false} {
			body := serveRequest(t, h, http.MethodPost, routePrefix+"unsent/"+action, selection, "Content-Type", "application/json").Body.String()
			wantEqual(t, action+" "+selection+" names the queue", strings.Contains(body, "will be sent automatically: 2 studies for pacs"), isNamed)
		}
	}
}

func TestDrop_SaysWhatMayStillArrive(t *testing.T) {
	for want, selected := range map[string]resend.Selected{
		"": {},
		"1 study was already being uploaded, so its images may still arrive":                           {Uploading: []resend.StudyName{{Server: "pacs", Study: "a"}}},
		"another Orthanc has a job for 1 study, whose images may still arrive if the upload has begun": {SentElsewhere: []resend.StudyName{{Server: "pacs", Study: "a"}}},
	} {
		selected.Studies = 1
		result := dropWithResult(t, selected)
		wantEqual(t, "the notes", strings.Join(result.Notes, ""), want)
		wantEqual(t, "the summary has the note", strings.Contains(result.Summary, want), true)
	}
}

func TestDrop_CountsAStudyForTwoServersOnceInItsSummary(t *testing.T) {
	names := []resend.StudyName{{Server: "pacs", Study: "a"}, {Server: "other", Study: "a"}}
	result := dropWithResult(t, resend.Selected{Studies: 2, Instances: 42, Names: names})
	wantEqual(t, "the outcome", result.Outcome, "dropped 1 study for 2 servers (42 images): a for pacs, a for other")
	wantEqual(t, "the field studies", result.Studies, 2)
}

// dropWithResult returns the response to a drop for which the backlog reports a selection.
func dropWithResult(t *testing.T, selected resend.Selected) UnsentResult {
	h := newTestHandler(t, func(c *Config) {
		c.Backlog = &fakeBacklog{act: func(resend.Selection) (resend.Selected, error) { return selected, nil }}
	})
	var response struct{ Data UnsentResult }
	body := serveRequest(t, h, http.MethodPost, routePrefix+"unsent/drop", `{"study": "a"}`, "Content-Type", "application/json").Body
	must(t, json.Unmarshal(body.Bytes(), &response))
	return response.Data
}

func TestBacklog_NeedsAttentionIfHeldLostOrOverdue(t *testing.T) {
	aged := func(age time.Duration) resend.Counts {
		return resend.Counts{Studies: 1, OldestAt: time.Now().Add(-age)}
	}
	for total, want := range map[resend.ServerSummary]bool{
		{}:                                false,
		{Waiting: aged(5 * time.Minute)}:  false,
		{Waiting: aged(16 * time.Minute)}: true,
		{Held: aged(0)}:                   true,
		{Lost: aged(0)}:                   true,
	} {
		wantEqual(t, fmt.Sprint(total), diagnosis.StatusOfBacklog(new(fakeBacklog), resend.Summary{Total: total}).NeedsAttention, want)
	}
}

func TestUnsentActions_DoNotCountAnUnknownStudyAsOne(t *testing.T) {
	h := newTestHandler(t, func(c *Config) {
		c.Backlog = &fakeBacklog{
			summary: resend.Summary{Total: resend.ServerSummary{Lost: resend.Counts{Studies: 1, UnknownStudies: 1}}},
			act: func(resend.Selection) (resend.Selected, error) {
				return resend.Selected{Studies: 3, UnknownStudies: 1, Instances: 7}, nil
			},
		}
	})
	for route, want := range map[string]string{
		"unsent/resend":      "; unsent images from unknown studies are lost",
		"unsent/acknowledge": `"acknowledged the loss of 2 studies and images from unknown studies"`,
	} {
		if body := serveRequest(t, h, http.MethodPost, routePrefix+route, `{"all": true}`, "Content-Type", "application/json").Body.String(); !strings.Contains(body, want) {
			t.Errorf("no %q in %s", want, body)
		}
	}
}

func TestBacklog_MentionsALimitationOnlyIfItAffectsTheList(t *testing.T) {
	debian13 := resend.Capabilities{Known: true, TracksFailedJobs: true}
	readOnly := resend.Capabilities{Known: true, TracksFailedJobs: true, TracksQueuedJobs: true, ReadOnly: true}
	waiting := resend.ServerSummary{Waiting: resend.Counts{Studies: 1}}
	for name, c := range map[string]struct {
		capabilities resend.Capabilities
		total        resend.ServerSummary
		want         string
	}{
		"the proxy keeps the list": {resend.Capabilities{Known: true}, waiting, ""},
		"no queued job was lost":   {debian13, waiting, ""},
		"a queued job was lost":    {debian13, resend.ServerSummary{Lost: resend.Counts{Studies: 1, UnknownStudies: 1}}, "version 1.23"},
		"nothing can be forgotten": {readOnly, resend.ServerSummary{}, ""},
		"a study can be forgotten": {readOnly, waiting, "ReadOnly"},
	} {
		h := newTestHandler(t, func(config *Config) {
			config.Backlog = &fakeBacklog{capabilities: c.capabilities, summary: resend.Summary{Total: c.total}}
		})
		limitations := diagnosis.StatusOfBacklog(&fakeBacklog{capabilities: c.capabilities}, resend.Summary{Total: c.total}).Limitations
		if (len(limitations) == 0) != (c.want == "") || !strings.Contains(fmt.Sprint(limitations), c.want) {
			t.Errorf("%s: %v", name, limitations)
		}
		if body := serveRequest(t, h, http.MethodPost, routePrefix+"resend", "").Body.String(); strings.Contains(body, "note: ") != (c.want != "") {
			t.Errorf("%s: %s", name, body)
		}
	}
}
