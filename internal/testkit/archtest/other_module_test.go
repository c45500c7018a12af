//go:build chaos && unix

package archtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/testkit/waitfor"
)

// This test builds another module that fetches this module by its repository address, as
// docs/embedding.md describes, and runs the three copies of that page. Git is configured to redirect
// the address to a temporary repository with the current working tree. The test compiles the whole
// product once more and may download modules, so make test-real runs it, and make test does not.
func TestEmbedding_AnotherModuleBuildsWithItByAddress(t *testing.T) {
	t.Parallel()
	testenv.RequireCommand(t, "git")
	testenv.RequireCommand(t, "curl")
	top, dir := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(joinCodeBlocks(t, "embedding.md", "go")), 0o600); err != nil {
		t.Fatal(err)
	}
	shell := func(env []string, line string) string {
		t.Helper()
		return runScript(t, dir, env, line)
	}
	shell([]string{ // With fixed dates, the same content always gets the same version, so the build cache can be reused.
		"GIT_AUTHOR_DATE=2026-01-01T00:00:00Z", "GIT_COMMITTER_DATE=2026-01-01T00:00:00Z",
		"GIT_DIR=" + top + "/orthanc-oauth.git", "GIT_WORK_TREE=" + moduleRoot(t), "GIT_CONFIG_GLOBAL=/dev/null",
		"GIT_AUTHOR_NAME=a", "GIT_AUTHOR_EMAIL=a@example.org", "GIT_COMMITTER_NAME=a", "GIT_COMMITTER_EMAIL=a@example.org",
	}, `git init -q -b main; cd "$GIT_WORK_TREE"; git add -A; git commit -q -m all`)

	// The machine's module cache serves as a read-only proxy. With -trimpath, cached build results
	// do not depend on where the modules are.
	cache := strings.TrimSpace(shell(nil, "go env GOMODCACHE"))
	env := []string{
		"GOMODCACHE=" + top + "/mod", "GOPROXY=file://" + cache + "/cache/download," + strings.TrimSpace(shell(nil, "go env GOPROXY")),
		"GONOSUMDB=*", "GOFLAGS=-modcacherw -trimpath " + os.Getenv("GOFLAGS"), "CGO_ENABLED=0",
		"GIT_CONFIG_GLOBAL=/dev/null", "GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://" + top + "/.insteadOf", "GIT_CONFIG_VALUE_0=https://example.org/",
	}
	script := strings.ReplaceAll(joinCodeBlocks(t, "embedding.md", "sh"), "ADDRESS", "example.org/orthanc-oauth.git")
	ports := freePortsFor(t, script)
	want := ports.Replace(joinCodeBlocks(t, "embedding.md", "text"))
	if got := shell(env, ports.Replace(script)); got != want {
		t.Errorf("the commands print\n%s\nbut the page shows\n%s", got, want)
	}
	if version := shell(env, "bin/orthanc-oauth version"); !strings.HasPrefix(version, "orthanc-oauth 0.0.0-") {
		t.Errorf("the version is %s", version)
	}
}

// runScript returns the standard output of a shell script, which must succeed and end all that it starts.
func runScript(t *testing.T, dir string, env []string, script string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = &stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.WaitDelay = waitfor.HangTimeout // A process that is left behind keeps the pipes open.
	out, err := cmd.Output()
	if cmd.Process != nil && syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) == nil {
		t.Error("the script has left processes running")
	}
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", strings.TrimSpace(script), err, out, stderr.String())
	}
	return string(out)
}

// freePortsFor returns a replacer that gives each four-digit port of a script a free one.
func freePortsFor(t *testing.T, script string) *strings.Replacer {
	t.Helper()
	var pairs []string // If a port occurs several times, its first pair applies.
	for _, written := range regexp.MustCompile(`\b[0-9]{4}\b`).FindAllString(script, -1) {
		port, err := freeport.Take()
		if err != nil {
			t.Fatal(err)
		}
		pairs = append(pairs, written, strconv.Itoa(port))
	}
	return strings.NewReplacer(pairs...)
}
