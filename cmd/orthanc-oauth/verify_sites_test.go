package main

import (
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/proctest"
)

func TestVerify_ChecksAnonymizedCopiesOnRequest(t *testing.T) {
	t.Parallel()
	l := startVerifyLab(t)
	var copies []string
	for number := range 2 {
		var anonymized struct{ ID string }
		l.must(l.orthanc.Post(t.Context(), "/studies/"+l.store(l.orthanc, proctest.SyntheticStudy(number, 2))+"/anonymize", struct{}{}, &anonymized))
		copies = append(copies, anonymized.ID)
	}
	l.must(l.orthanc.Post(t.Context(), "/dicom-web/servers/archive/stow", map[string]any{"Resources": copies[:1]}, nil))
	l.must(l.orthanc.AwaitStable(t.Context(), copies[1]))

	if got := l.expect("archive --ids", exitInconclusive, "add --anonymized;", "add --anonymized=false"); got.out != "" {
		t.Errorf("identified originals are offered: %s", got.out)
	}
	l.expect("archive --anonymized=false", exitFailed, "2 missing")
	got := l.expect("archive --anonymized --ids", exitFailed, "1 in the archive, 1 missing", "2 not anonymized")
	if strings.TrimSpace(got.out) != copies[1] {
		t.Errorf("the IDs are %q", got.out)
	}
	if _, err := l.orthanc.Do(t.Context(), http.MethodPut, "/studies/"+copies[0]+"/labels/research", "", nil); err == nil { // Orthanc 1.12 has added labels.
		l.expect("archive --label research", exitInconclusive, "add --anonymized")
		l.expect("archive --label research --anonymized", exitOK, "1 in the archive")
	}
}

func TestVerify_NamesTheRequestThatOrthancDenies(t *testing.T) {
	t.Parallel()
	tools := fleettest.RequireOrthanc(t)
	fleet := fleettest.New(t)
	filter, err := fleet.WriteFile("filter.lua", []byte(`function IncomingHttpRequestFilter(method, uri, ip, user)
		return not (user == 'reader' and method ~= 'GET' or user == 'viewer' and uri == '/tools/now')
	end`))
	must(t, err)
	passwordFile, err := fleet.WriteFile("password", []byte("password"))
	must(t, err)
	o, err := fleet.StartOrthanc(t.Context(), proctest.OrthancConfig{
		Tools: tools, Name: "orthanc", Plugins: []string{tools.DicomWeb}, User: "alice", Password: "password",
		Settings: map[string]any{
			"StableAge": 1, "LuaScripts": []string{filter},
			"RegisteredUsers": map[string]string{"alice": "password", "reader": "password", "viewer": "password"},
			"DicomWeb":        map[string]any{"Servers": map[string]any{"archive": []string{"http://127.0.0.1:1/"}}},
		},
	})
	must(t, err)
	t.Cleanup(o.Kill)
	stored, err := o.ImportInstances(t.Context(), proctest.SyntheticStudy(1, 1))
	must(t, err)
	must(t, o.AwaitStable(t.Context(), stored[0].ParentStudy))
	for user, texts := range map[string][]string{
		"reader":   {"denies POST /dicom-web/servers/archive/get", "ExtraPermissions"},
		"viewer":   {"denies GET /tools/now", "ExtraPermissions"},
		"stranger": {"rejected the login"},
	} {
		wantTexts(t, runCommand(t, "", "verify", "archive", o.Base, "--user", user, "--password-file", passwordFile), exitInconclusive, texts...)
	}
}

func TestVerify_IsInconclusiveIfItRecognizesNoAnonymizedCopy(t *testing.T) {
	t.Parallel()
	l := startVerifyLab(t)
	l.expect("archive --anonymized", exitOK, "0 studies")
	var anonymized, modified struct{ ID string }
	l.must(l.orthanc.Post(t.Context(), "/studies/"+l.store(l.orthanc, proctest.SyntheticStudy(1, 1))+"/anonymize", struct{}{}, &anonymized))
	change := map[string]any{"Replace": map[string]string{"StudyDescription": "research"}}
	l.must(l.orthanc.Post(t.Context(), "/studies/"+anonymized.ID+"/modify", change, &modified))
	_, err := l.orthanc.Do(t.Context(), http.MethodDelete, "/studies/"+anonymized.ID, "", nil)
	l.must(err)
	l.must(l.orthanc.AwaitStable(t.Context(), modified.ID))
	l.expect("archive --anonymized", exitInconclusive, "2 not anonymized", "no study was compared")
}
