//go:build chaos

package aws_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/tokens/provider/aws"
)

// TestSource_AgainstEC2MetadataMock obtains a session from Amazon's own mock of the metadata
// service, which demands IMDSv2. make chaos SUITE=foreign builds the mock and runs this test.
func TestSource_AgainstEC2MetadataMock(t *testing.T) {
	address := startMetadataMock(t, time.Now().Add(time.Hour))
	// On an EC2 machine, a mistake in the product must not reach the real metadata service.
	onlyTheMock := &http.Transport{DialContext: func(ctx context.Context, network, to string) (net.Conn, error) {
		if to != address {
			return nil, fmt.Errorf("dial %s: the mock is at %s", to, address)
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}}
	environment := map[string]string{"AWS_EC2_METADATA_SERVICE_ENDPOINT": "http://" + address}
	source := newSource(t, aws.Config{Platform: true, Agent: onlyTheMock, Getenv: func(name string) string { return environment[name] }})

	session, err := source.Fetch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if session.Assumed || session.Lifetime < 50*time.Minute || session.Lifetime > time.Hour {
		t.Errorf("the session lasts %v (assumed: %v), want the hour that the mock stated", session.Lifetime, session.Assumed)
	}
}

// startMetadataMock starts the mock on loopback and returns its address once it listens.
func startMetadataMock(t *testing.T, expiration time.Time) string {
	t.Helper()
	testenv.RequireCommand(t, "ec2-metadata-mock")
	port, err := freeport.Take()
	if err != nil {
		t.Fatal(err)
	}
	home := t.TempDir()
	config := filepath.Join(home, "config.json")
	text := fmt.Appendf(nil, `{"metadata": {"values": {"iam-security-credentials": {"Code": "Success", "Type": "AWS-HMAC",
		"AccessKeyId": "ASIAMOCK", "SecretAccessKey": "secret", "Token": "session", "LastUpdated": %q, "Expiration": %q}}}}`,
		time.Now().UTC().Format(time.RFC3339), expiration.UTC().Format(time.RFC3339))
	if err := os.WriteFile(config, text, 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "ec2-metadata-mock", "--imdsv2", "--config-file", config, "--hostname", "127.0.0.1", "--port", strconv.Itoa(port))
	cmd.Env, cmd.Stdout, cmd.Stderr = []string{"HOME=" + home}, t.Output(), t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // The end of the test's context kills it.

	address := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
		if err == nil {
			conn.Close()
			return address
		}
		if time.Now().After(deadline) {
			t.Fatalf("the mock does not listen: %v", err)
		}
	}
}
