//go:build orthanc && cgo

package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
)

// This file holds the cases of routeCases for the routes below unsent.

func (l resendLab) listUnsent(query string) []diagnosis.UnsentStudy {
	l.t.Helper()
	var list struct{ Data admin.UnsentList }
	if err := l.Get(l.t.Context(), adminRoot+"unsent?"+query, &list); err != nil {
		l.t.Fatal(err)
	}
	return list.Data.Studies
}

// actOnUnsent posts a selection to an action, and checks how many studies it has affected.
func (l resendLab) actOnUnsent(action string, selection admin.UnsentSelection, studies int) (summary string) {
	l.t.Helper()
	body, _ := json.Marshal(selection)
	req, err := http.NewRequestWithContext(l.t.Context(), http.MethodPost, l.Base+adminRoot+"unsent/"+action, strings.NewReader(string(body)))
	if err != nil {
		l.t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := l.HTTP.Do(req)
	if err != nil {
		l.t.Fatal(err)
	}
	defer resp.Body.Close()
	var result struct{ Data admin.UnsentResult }
	if err := json.NewDecoder(resp.Body).Decode(&result); err != nil || resp.StatusCode != http.StatusOK || result.Data.Studies != studies {
		l.t.Errorf("%s %s: %d %+v, %v; want %d studies", action, body, resp.StatusCode, result.Data, err, studies)
	}
	return result.Data.Summary
}

// failOneAfterTheOther leaves one waiting study for each server, the older one for plainServer.
func (l resendLab) failOneAfterTheOther() (older, newer string) {
	l.t.Helper()
	l.skipUnlessJobsListResources(l.t, reportsRunningJobs)
	older, newer = l.study("a"), l.study("b")
	l.send(plainServer, older)
	l.awaitUnsent(1)
	l.send("my%20other%20pacs", newer)
	l.awaitUnsent(2)
	return older, newer
}

func (l resendLab) expectUnsentPage(query string, servers ...string) {
	l.t.Helper()
	l.failOneAfterTheOther()
	var got []string
	for _, s := range l.listUnsent(query) {
		got = append(got, s.Server)
	}
	if !slices.Equal(got, servers) {
		l.t.Errorf("unsent?%s lists studies for %q, want %q", query, got, servers)
	}
	l.actOnUnsent("drop", admin.UnsentSelection{All: true}, 2)
}

func testListOneStudy(l resendLab) {
	_, study := l.failOneAfterTheOther()
	if got := l.listUnsent("study=" + study); len(got) != 1 || got[0].Study != study {
		l.t.Errorf("the entries are %+v", got)
	}
	l.actOnUnsent("drop", admin.UnsentSelection{All: true}, 2)
}

func testResendSelection(l resendLab) {
	_, study := l.failOneAfterTheOther()
	if s := l.listUnsent("")[1]; s.Study != study || s.State != "waiting" || s.Instances != 1 || !strings.Contains(s.Cause, "storage is full") {
		l.t.Errorf("the entry is %+v", s)
	}
	l.expectGet(adminRoot+"metrics", 200, `orthanc_oauth_unsent_studies{server="pacs",state="waiting"} 1`)
	l.archive.accept(true)
	l.actOnUnsent("resend", admin.UnsentSelection{Study: study}, 1)
	l.awaitUnsent(1)
	l.archive.accept(false)
	l.expectGet(adminRoot+"status", 200, `"requested":1,"remaining":0,"confirmed":1`)
	if got := l.archive.takeStored(); !slices.Equal(got, []string{"second:b"}) {
		l.t.Errorf("delivered %q", got)
	}
	l.resend(adminRoot+"resend", "first:a")
}

func testDropSelection(l resendLab) {
	study, _ := l.failOneAfterTheOther()
	l.expect(http.MethodPost, adminRoot+"unsent/drop?server=pacs", 400, "selection") // Orthanc drops the query.
	l.actOnUnsent("drop", admin.UnsentSelection{Server: plainServer}, 1)
	l.expectGet("/studies/"+study, 200, study)
	l.resend(adminRoot+"resend", "second:b")
}

func testAcknowledgeLoss(l resendLab) {
	study, _ := l.failOneAfterTheOther()
	l.expect(http.MethodDelete, "/studies/"+study, 200, "")
	eventually(l.t, func() error {
		if lost := l.listUnsent("state=lost"); len(lost) != 1 || lost[0].Study != study {
			return fmt.Errorf("the lost studies are %+v", lost)
		}
		return nil
	})
	const reason = "server pacs: 1 study (1 image) for pacs is lost"
	l.expectGet(adminRoot+"status?quiet", 200, `"reasons":["`+reason)
	l.expectGet(adminRoot+"metrics", 200, `orthanc_oauth_unsent_studies{server="pacs",state="lost"} 1`)
	l.actOnUnsent("drop", admin.UnsentSelection{Server: plainServer}, 0)
	l.actOnUnsent("acknowledge", admin.UnsentSelection{All: true}, 1)
	l.expectGet(adminRoot+"metrics", 200, `orthanc_oauth_unsent_studies{server="pacs",state="lost"} 0`)
	l.expectGet(adminRoot+"status?quiet", 200, `"needs_attention":true`) // Nothing will retry the other study.
	l.resend(adminRoot+"resend", "second:b")
	l.expectGet(adminRoot+"status?quiet", 200, `"needs_attention":false`)
}
