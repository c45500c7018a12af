package testenv

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// RequireNamespace calls SkipOrFail if the test cannot create a namespace of the given kind, such
// as "net" or "mount" (see unshare(1)). Root in a container usually cannot.
func RequireNamespace(t testing.TB, kind string) {
	t.Helper()
	RequireRoot(t, "to create a "+kind+" namespace")
	RequireCommand(t, "unshare")
	if out, err := exec.CommandContext(t.Context(), "unshare", "--"+kind, "true").CombinedOutput(); err != nil {
		SkipOrFail(t, "needs the privilege to create a %s namespace: %s", kind, strings.TrimSpace(string(out)))
	}
}

// InNetworkNamespace runs the current test again in a child process with its own network namespace,
// which has the addresses 198.18.0.1 and 198.18.0.2. It returns true in the child. In the parent it
// returns false once the child has passed, and the test should then return. The child gets
// only the given flags.
func InNetworkNamespace(t testing.TB, flags ...string) bool {
	t.Helper()
	const childEnv = "ORTHANC_OAUTH_TEST_NAMESPACE"
	if os.Getenv(childEnv) != "" {
		for _, args := range []string{"link set lo up", "address add 198.18.0.1/32 dev lo", "address add 198.18.0.2/32 dev lo"} {
			RunIP(t, args)
		}
		return true
	}
	RequireNamespace(t, "net")
	RequireCommand(t, "ip")
	cmd := exec.CommandContext(t.Context(), "unshare", "--net", os.Args[0], "-test.run", "^"+t.Name()+"$", "-test.v") //nolint:gosec // It runs this test binary.
	cmd.Args = append(cmd.Args, flags...)
	cmd.Env = append(os.Environ(), childEnv+"=1")
	out, err := cmd.CombinedOutput()
	if err == nil && strings.Contains(string(out), "--- SKIP: "+t.Name()+" ") {
		t.Skipf("in a namespace:\n%s", out)
	}
	if err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Fatalf("in a namespace: %v\n%s", err, out)
	}
	t.Logf("in a namespace:\n%s", out)
	return false
}

// RunIP runs ip(8) with arguments such as "link set lo up".
func RunIP(t testing.TB, args string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "ip", strings.Fields(args)...).CombinedOutput(); err != nil { //nolint:gosec // constants
		t.Fatalf("ip %s: %v: %s", args, err, out)
	}
}
