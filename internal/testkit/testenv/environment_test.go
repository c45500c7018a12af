package testenv

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

func TestMain(m *testing.M) {
	ClearEnvironment()
	m.Run()
}

// clearAgain calls ClearEnvironment as a new test binary would, with the given variables set.
func clearAgain(t *testing.T, variables map[string]string) {
	t.Helper()
	if err := os.Unsetenv(clearedEnv); err != nil {
		t.Fatal(err)
	}
	for name, value := range variables {
		t.Setenv(name, value)
	}
	ClearEnvironment()
}

func TestClearEnvironment_KeepsOnlyWhatTheTestsNeed(t *testing.T) {
	removed := strings.Fields(`HTTPS_PROXY http_proxy ALL_PROXY no_proxy AWS_PROFILE AZURE_CLIENT_ID GOOGLE_APPLICATION_CREDENTIALS
		GCE_METADATA_HOST KUBERNETES_SERVICE_HOST SSL_CERT_FILE COLUMNS NO_COLOR LC_ALL LISTEN_FDS ORTHANC_OAUTH_TOKEN CLIENT_SECRET`)
	kept := strings.Fields("ORTHANC_OAUTH_REQUIRE_REAL ORTHANC_OAUTH_BINARY ORTHANC_OAUTH_ORTHANC GOFLAGS CGO_ENABLED PATH")
	variables := map[string]string{}
	for _, name := range append(removed, kept...) {
		variables[name] = "1"
	}
	clearAgain(t, variables)
	for _, name := range removed {
		if _, isSet := os.LookupEnv(name); isSet {
			t.Errorf("%s is still set", name)
		}
	}
	for _, name := range kept {
		if os.Getenv(name) != "1" {
			t.Errorf("%s was removed", name)
		}
	}
}

func TestClearEnvironment_KeepsWhatATestGivesItsChild(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://proxy.example")
	ClearEnvironment()
	if os.Getenv("HTTPS_PROXY") == "" {
		t.Error("HTTPS_PROXY was removed")
	}
}

// The test runs itself again with -short, where no requirement may depend on what the machine has.
func TestRequirements_AreNeverMetInAShortRun(t *testing.T) {
	const childEnv = "ORTHANC_OAUTH_TEST_SHORT"
	if os.Getenv(childEnv) != "" {
		t.Run("command", func(t *testing.T) { RequireCommand(t, os.Args[0]) })
		t.Run("root", func(t *testing.T) { RequireRoot(t, "for nothing") })
		t.Run("IPv6", func(t *testing.T) { RequireIPv6(t) })
		return
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.short", "-test.v", "-test.run", "^"+t.Name()+"$") //nolint:gosec // It runs this test binary.
	cmd.Env = append(os.Environ(), childEnv+"=1", requireRealEnv+"=1")
	out, err := cmd.CombinedOutput()
	if err != nil || strings.Count(string(out), "--- SKIP") != 3 {
		t.Errorf("want 3 skips, got %v\n%s", err, out)
	}
}
