//go:build unix

package proctest

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// requireTools returns the installed tools. If one is missing, it skips the test, or fails it if
// real servers are required (make test-real).
func requireTools(t *testing.T) Tools {
	t.Helper()
	testenv.RequireFullRun(t, testenv.InstalledPrograms)
	tools := FindTools()
	if missing := tools.MissingPackages(true); len(missing) > 0 {
		testenv.SkipOrFail(t, "packages missing: %v", missing)
	}
	return tools
}

func TestOrthanc_StoresAndReturnsEverySelectedStudy(t *testing.T) {
	tools := requireTools(t)
	studies, err := ReadStudies(tools.Dicom)
	if err != nil || len(studies) < 10 || len(studies[0].Instances) < 5 {
		t.Fatalf("%d studies, %v", len(studies), err)
	}
	o, err := newFleet(t).StartOrthanc(t.Context(), OrthancConfig{Tools: tools, Name: "remote", Plugins: []string{tools.DicomWeb}, User: "alice", Password: "pw"})
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range studies {
		for _, d := range s.Instances {
			if _, err := o.Do(t.Context(), http.MethodPost, "/instances", "application/dicom", bytes.NewReader(d.Raw)); err != nil {
				t.Errorf("store %s: %v", d.SOP, err)
			}
		}
		raw, err := o.Do(t.Context(), http.MethodGet, "/dicom-web/studies/"+s.UID, "", nil)
		if n := bytes.Count(raw, []byte("DICM")); err != nil || n != len(s.Instances) {
			t.Errorf("retrieve %s: %d of %d instances, %v", s.UID, n, len(s.Instances), err)
		}
	}
}

func TestOrthanc_DemandsItsPassword(t *testing.T) {
	tools := requireTools(t)
	o, err := newFleet(t).StartOrthanc(t.Context(), OrthancConfig{Tools: tools, Name: "remote", User: "alice", Password: "pw"})
	if err != nil {
		t.Fatal(err)
	}
	anonymous := o.Client
	anonymous.User = ""
	err = anonymous.Get(t.Context(), "/system", &json.RawMessage{})
	if status, ok := errors.AsType[*StatusError](err); !ok || status.Status != http.StatusUnauthorized {
		t.Errorf("without a password: %v", err)
	}
}

func TestOrthanc_ExitAtStartIsReportedWithItsLog(t *testing.T) {
	tools := requireTools(t)
	_, err := newFleet(t).StartOrthanc(t.Context(), OrthancConfig{Tools: tools, Name: "bad", Settings: map[string]any{"HttpPort": "none"}})
	if err == nil || !strings.Contains(err.Error(), "has ended") || !strings.Contains(err.Error(), "HttpPort") {
		t.Errorf("got %v", err)
	}
}

func TestRedis_Answers(t *testing.T) {
	tools := requireTools(t)
	r, err := newFleet(t).StartRedis(t.Context(), tools, "redis", "--requirepass", "pw")
	if err != nil {
		t.Fatal(err)
	}
	r.Kill()
	if err := r.checkResponds(t.Context()); err == nil {
		t.Error("a killed redis answers")
	}
}
