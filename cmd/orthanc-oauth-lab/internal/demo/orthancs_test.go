package demo

import (
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

// requireTools returns the programs that an orthancDeployment needs. If one is missing, the test is
// skipped, or fails if real programs are required (make test-real).
func requireTools(t *testing.T) proctest.Tools {
	t.Helper()
	tools := fleettest.FindTools(t)
	if missing := tools.MissingPackages(true); len(missing) > 0 {
		testenv.SkipOrFail(t, "packages missing: %v", missing)
	}
	return tools
}

// This test covers only the Orthanc routes that the demo uses. The archive is therefore registered
// by hand, and the OAuth plugin is not loaded.
func TestOrthanc_SendsFindsAndRetrieves(t *testing.T) {
	tools := requireTools(t)
	f, err := proctest.New(t.Context(), proctest.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	c, err := newOrthancDeployment(f, tools, "")
	if err != nil {
		t.Fatal(err)
	}
	gate, err := c.startArchive(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	password, _ := gate.Upstream.User.Password()
	server := []string{"http://" + gate.Upstream.Host + "/dicom-web/", gate.Upstream.User.Username(), password}
	node, err := f.StartOrthanc(t.Context(), proctest.OrthancConfig{
		Tools: tools, Name: "node", Plugins: []string{tools.DicomWeb},
		Settings: map[string]any{"DicomWeb": map[string]any{"Enable": true, "Root": "/dicom-web/", "Servers": map[string]any{archive: server}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	o, study := &orthancInstance{node}, c.studies()[0]
	if err := o.ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	if n, err := o.query(t.Context(), study); n != 0 || err != nil {
		t.Fatalf("found before it was sent: %d, %v", n, err)
	}
	if err := o.send(t.Context(), study); err != nil {
		t.Fatal(err)
	}
	if n, err := o.query(t.Context(), study); n != 1 || err != nil {
		t.Errorf("found %d, %v", n, err)
	}
	if n, err := o.retrieve(t.Context(), study); n != len(study.Instances) || err != nil {
		t.Errorf("got %d of %d instances back, %v", n, len(study.Instances), err)
	}
	if err := o.send(t.Context(), c.studies()[1]); err != nil {
		t.Error(err)
	}
	if strings.Contains(node.Log(1<<20), password) {
		t.Error("the password is in the log")
	}
}
