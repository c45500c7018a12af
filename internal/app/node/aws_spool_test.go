package node

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
)

// spoolFinding runs the doctor and returns its finding about the temporary folder, or the zero value.
func spoolFinding(t *testing.T, n *Node) doctor.Finding {
	t.Helper()
	for _, group := range n.doctor.RunChecks(t.Context()).Groups {
		for _, f := range group.Findings {
			if f.Name == findingSpool {
				return f
			}
		}
	}
	return doctor.Finding{}
}

func TestSpool_AMissingFolderIsReportedAsAFaultOfTheInstance(t *testing.T) {
	var uploads atomic.Int64
	archive := startServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/dicom+json")
		if r.Method != http.MethodPost {
			fmt.Fprint(w, "[]")
			return
		}
		uploads.Add(1)
		fmt.Fprint(w, storedResponse)
	}))
	n, _ := startNode(t, map[string]any{"Servers": map[string]any{"pacs": map[string]any{
		"Url": archive, "ProviderType": "aws", "Region": "eu-central-1", "AccessKeyId": "AKIAX", "SecretAccessKey": "wJalrXUtnFEMI",
	}}})
	s := &transferScenario{t: t, n: n}
	withoutAWS := newTransferScenario(t, nil)
	folder := filepath.Join(t.TempDir(), "missing")
	t.Setenv("TMPDIR", folder)
	t.Setenv("TMP", folder)

	if f := spoolFinding(t, n); f.State != doctor.StateFailed || !strings.Contains(f.Observed, folder) {
		t.Errorf("the doctor says %+v", f)
	}
	if f := spoolFinding(t, withoutAWS.n); f.State != "" {
		t.Errorf("the doctor tests a folder that is not needed: %+v", f)
	}
	s.sendStudies(1)
	s.runServerTest() // A successful query must not clear the problem.
	server := n.assess(t.Context()).Servers[0]
	if p := server.Problem; p == nil || p.Side != problem.SideInstance || !strings.Contains(p.Cause, folder) || server.Archive.Fails() {
		t.Errorf("the problem is %+v, and the archive is %+v", p, server.Archive)
	}
	if f := server.LastFailedUpload; f == nil || f.Side != problem.SideInstance || f.RemoteStatus != 0 || uploads.Load() != 0 {
		t.Errorf("the failure is %+v, after %d uploads", f, uploads.Load())
	}
	if status := n.status(t.Context()); status.Sending.State != diagnosis.SendingStopped {
		t.Errorf("the status says %+v", status.Sending)
	}

	if err := os.Mkdir(folder, 0o700); err != nil {
		t.Fatal(err)
	}
	s.sendStudies(1)
	if status := n.status(t.Context()); status.Sending.State != diagnosis.SendingOK || spoolFinding(t, n).State != doctor.StateOK {
		t.Errorf("with the folder, the status says %+v, and the doctor %+v", status.Sending, spoolFinding(t, n))
	}
}
