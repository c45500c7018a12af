//go:build linux

package archtest

import (
	"os/exec"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// makeInAForeignClone runs make with the arguments $1 in a clone that another user owns. Git and Go are real,
// and have their default settings. $2 is Go's folder, and $3 its build cache.
const makeInAForeignClone = `
cp "$0/Makefile" "$0/VERSION" . && cp "$0"/scripts/require-* scripts && fake scripts/require-plain-paths true
mkdir -p cmd/orthanc-oauth internal/testkit/compattest && echo 1078049 >internal/testkit/compattest/released.txt
echo 'module sample' >go.mod && echo 'package main; func main() {}' >cmd/orthanc-oauth/main.go
export GIT_CONFIG_NOSYSTEM=1 GOFLAGS=-buildvcs=auto GOPROXY=off PATH="$2/bin:$PATH" GOCACHE="$3"
go telemetry off # Its child process would write into the folder while the test removes it.
git init -q && chown -R 4321 .
trap '! git status >/dev/null 2>&1 || echo "Git now trusts the clone"' EXIT
make -s -j4 $1`

func TestMake_InACloneOfAnotherUser(t *testing.T) {
	testenv.RequireCommand(t, "make")
	testenv.RequireCommand(t, "git")
	testenv.RequireRoot(t, "to give a clone to another user")
	folders, err := exec.CommandContext(t.Context(), "go", "env", "GOROOT", "GOCACHE").Output()
	if err != nil {
		t.Fatal(err)
	}
	goRoot, goCache, _ := strings.Cut(strings.TrimSpace(string(folders)), "\n")

	if out, err := runWithStandIns(t, makeInAForeignClone, "build/orthanc-oauth", goRoot, goCache); err != nil || out != "" {
		t.Errorf("the build has failed, or was not silent: %v\n%s", err, out)
	}

	// The clone lacks all that these targets would install or build with, so any earlier step would print an error.
	for _, target := range []string{
		"release", "lint", "promise", "test-real", "test-all", "chaos",
		"chaos SUITE=week", "chaos SUITE=resend", "chaos SUITE=orthanc-versions",
		"packages", "packages SUITE=first-hour", "packages SUITE=reproducible",
	} {
		out, err := runWithStandIns(t, makeInAForeignClone, target, goRoot, goCache)
		namesTheCause := strings.HasPrefix(out, "This command needs the Git history") && strings.Contains(out, "safe.directory")
		if err == nil || !namesTheCause || strings.Contains(out, "now trusts") {
			t.Errorf("make %s must stop at once, and leave Git's configuration unchanged: %v\n%s", target, err, out)
		}
	}
}
