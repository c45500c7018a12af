//go:build linux

package archtest

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// A stand-in for make prints which rows run. It fails the row in FAIL, and kills the script in the row in KILL.
const setUpTestAll = `
git init -q && git config user.name test && git config user.email test@example.org
mkdir scripts bin && cp "$SCRIPT" scripts && echo /build/ >.gitignore
cat >bin/make <<'END'
#!/bin/sh
echo "$3" >&3
[ "$3" != "$KILL" ] || kill -KILL "$PPID"
[ "$3" != "$FAIL" ]
END
chmod +x bin/make && git add . && git commit -qm first`

func TestTestAll_RepeatsAllButTheRowsThatHavePassedOnThisCommit(t *testing.T) {
	testenv.RequireCommand(t, "git")
	checkout := t.TempDir()
	shell := func(script string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "bash", "-ec", script)
		cmd.Dir = checkout
		cmd.Env = append(cmd.Environ(), "SCRIPT="+filepath.Join(moduleRoot(t), "scripts", "test-all"), "GIT_CONFIG_GLOBAL=/dev/null")
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return strings.Join(strings.Fields(string(out)), " ")
	}
	shell(setUpTestAll)
	const all = "SUITE=faults SUITE=planted SUITE=scale"
	for _, step := range []struct{ name, prefix, want string }{
		{"killed in the third row", "FAIL=SUITE=planted KILL=SUITE=scale", all + " 137"},
		{"started again", "", "SUITE=planted SUITE=scale 0"},
		{"nothing is left", "", "0"},
		{"uncommitted changes", "touch new;", all + " 0"},
		{"they are never remembered", "", all + " 0"},
		{"another commit", "git add . && git commit -qm second; FAIL=SUITE=scale", all + " 1"},
	} {
		const run = ` PATH=$PWD/bin:$PATH ONLY='sim|scale' scripts/test-all 3>&1 >../table && echo 0 || echo $?`
		if got := shell(step.prefix + run); got != step.want {
			t.Errorf("%s: got the rows and exit code %q, want %q", step.name, got, step.want)
		}
	}
	if row := shell("grep planted ../table"); !strings.Contains(row, shell("git rev-parse --short=8 HEAD")) {
		t.Errorf("this row lacks its commit: %s", row)
	}
}
