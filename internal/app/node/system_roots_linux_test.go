package node

import (
	"crypto/x509"
	"encoding/pem"
	"os"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// TestMain hides the machine's own CAs from all other tests. No test has the key of such a CA, so
// TestNode_AppliesUpdatedSystemRoots shows that the connections use the node's pool.
func TestNode_TrustsTheCAsOfTheMachine(t *testing.T) {
	testenv.RequireFullRun(t, testenv.InstalledPrograms)
	bundle, err := os.ReadFile("/etc/ssl/certs/ca-certificates.crt")
	block, _ := pem.Decode(bundle)
	if block == nil {
		testenv.SkipOrFail(t, "needs Debian's package ca-certificates: %v", err)
		return
	}
	authority, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("SSL_CERT_FILE", "")
	t.Setenv("SSL_CERT_DIR", "")

	n, _ := startNode(t, newTestEnv(t).configSection(secretFile(t, oldSecret), nil))

	pool := n.watcher.systemRoots.pool.Load()
	if pool == nil {
		t.Fatal("the node has found no CA")
	}
	if _, err := authority.Verify(x509.VerifyOptions{Roots: pool, CurrentTime: authority.NotBefore}); err != nil {
		t.Errorf("the node does not trust %s: %v", authority.Subject, err)
	}
}
