package testenv

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Namespace ends the test if it cannot create a namespace of a kind that unshare(1) knows, such as
// "net" or "mount". Root in a container usually cannot.
func Namespace(t testing.TB, kind string) {
	t.Helper()
	Root(t, "to create a "+kind+" namespace")
	Command(t, "unshare")
	if out, err := exec.CommandContext(t.Context(), "unshare", "--"+kind, "true").CombinedOutput(); err != nil {
		Missing(t, "needs the privilege to create a %s namespace: %s", kind, strings.TrimSpace(string(out)))
	}
}

// OwnNetwork runs the test once more in a process whose network is its own, with the
// addresses 198.18.0.1 and 198.18.0.2, and reports whether this is that process.
func OwnNetwork(t testing.TB) bool {
	t.Helper()
	const childEnv = "ORTHANC_OAUTH_TEST_NAMESPACE"
	if os.Getenv(childEnv) != "" {
		for _, args := range []string{"link set lo up", "address add 198.18.0.1/32 dev lo", "address add 198.18.0.2/32 dev lo"} {
			IP(t, args)
		}
		return true
	}
	Namespace(t, "net")
	Command(t, "ip")
	cmd := exec.CommandContext(t.Context(), "unshare", "--net", os.Args[0], "-test.run", "^"+t.Name()+"$", "-test.v") //nolint:gosec // this test itself
	cmd.Env = append(os.Environ(), childEnv+"=1")
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Fatalf("in a namespace: %v\n%s", err, out)
	}
	return false
}

// IP runs ip(8), as in "link set lo up".
func IP(t testing.TB, args string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "ip", strings.Fields(args)...).CombinedOutput(); err != nil { //nolint:gosec // constants
		t.Fatalf("ip %s: %v: %s", args, err, out)
	}
}
