package main

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/proctest"
)

// The studies are in a real Orthanc. Only the list of unsent ones is scripted.
func TestUnsent_ReadsUIDsAndDetailsFromOrthanc(t *testing.T) {
	t.Parallel()
	tools := fleettest.RequireOrthanc(t)
	fleet := fleettest.New(t)
	orthanc, err := fleet.StartOrthanc(t.Context(), proctest.OrthancConfig{Tools: tools, Name: "orthanc"})
	must(t, err)
	addStudy := func(patient, uid string) string {
		var created struct{ ParentStudy string }
		tags := map[string]string{"PatientID": patient, "StudyInstanceUID": uid, "AccessionNumber": "A-" + patient, "StudyDate": "20270131"}
		must(t, orthanc.Post(t.Context(), "/tools/create-dicom", map[string]any{"Tags": tags, "Force": true}, &created))
		return created.ParentStudy
	}
	unique, twin, otherTwin := addStudy("1", "1.2.3"), addStudy("2", "1.2.34"), addStudy("3", "1.2.34")

	backlog := &scriptedBacklog{entries: []resend.Entry{
		{Server: "pacs", Study: unique, State: resend.StateWaiting},
		{Server: "pacs", Study: exampleStudy, State: resend.StateLost},
	}}
	orthancURL, err := url.Parse(orthanc.Base)
	must(t, err)
	routes := http.NewServeMux()
	routes.Handle("/", newOrthancGateway(orthancURL))
	routes.Handle("/dicomweb-oauth/", admin.New(admin.Config{Servers: func(context.Context) []diagnosis.ServerStatus { return nil }, Backlog: backlog}))
	instance := startFakeServer(t, routes.ServeHTTP)

	for _, c := range []struct {
		study      string
		wantAction string
		wantText   []string
	}{
		{" 1.2.3\t", "drop /" + unique + "/", nil},
		{" " + strings.ToUpper(unique) + " ", "drop /" + unique + "/", nil},
		{"1.2.34", "", []string{"nothing was changed", twin, otherTwin}},
		{"1.2.9", "", []string{"nothing was changed"}},
	} {
		backlog.actions = nil
		got := runCommand(t, "", "unsent", "drop", "--study", c.study, instance)
		if actions := strings.Join(backlog.actions, ", "); actions != c.wantAction || (got.code == exitOK) != (c.wantAction != "") {
			t.Errorf("--study %q did %q: %+v", c.study, actions, got)
		}
		for _, want := range c.wantText {
			if !strings.Contains(got.out, want) {
				t.Errorf("--study %q: no %q in %s", c.study, want, got.out)
			}
		}
	}

	for _, width := range []int{0, 80} {
		got := runAtWidth(t, width, "unsent", "--details", instance)
		if out := strings.Join(strings.Fields(got.out), " "); got.code != exitOK || !strings.Contains(out, "A-1 2027-01-31") || !strings.Contains(out, "not in Orthanc") {
			t.Errorf("%+v", got)
		}
	}
	if got := runCommand(t, "", "unsent", "--details", "--json", instance); !strings.Contains(got.out, `"accession_number": "A-1"`) {
		t.Errorf("%+v", got)
	}
	if got := runCommand(t, "", "unsent", "--json", instance); strings.Contains(got.out, "A-1") {
		t.Errorf("details without --details: %s", got.out)
	}
}

func TestUnsent_ChangesNothingIfOrthancDeniesTheLookup(t *testing.T) {
	t.Parallel()
	backlog := &scriptedBacklog{entries: []resend.Entry{{Server: "pacs", Study: exampleStudy, State: resend.StateWaiting}}}
	routes := http.NewServeMux()
	routes.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }) // as Orthanc's authorization plugin does
	routes.Handle("/dicomweb-oauth/", admin.New(admin.Config{Servers: func(context.Context) []diagnosis.ServerStatus { return nil }, Backlog: backlog}))
	instance := startFakeServer(t, routes.ServeHTTP)
	if got := runCommand(t, "", "unsent", "drop", "--server", "pacs", "--study", "1.2.3", instance); got.code != exitFailed || len(backlog.actions) > 0 {
		t.Errorf("%+v after %q", got, backlog.actions)
	}
	if got := runCommand(t, "", "unsent", "--details", instance); got.code != exitFailed || !strings.Contains(got.out, exampleStudy) || !strings.Contains(got.out, "cannot read the details") {
		t.Errorf("%+v", got)
	}
}
