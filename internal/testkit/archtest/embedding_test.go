package archtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// codeBlock matches a fenced code block and captures its language and its content.
var codeBlock = regexp.MustCompile("(?ms)^```([a-z]+)\n(.*?)^```$")

// joinCodeBlocks returns the concatenated code blocks of one language on a page in docs.
func joinCodeBlocks(t *testing.T, page, language string) (all string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(moduleRoot(t), "docs", page))
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range codeBlock.FindAllStringSubmatch(string(text), -1) {
		if m[1] == language {
			all += m[2]
		}
	}
	if all == "" {
		t.Fatalf("%s has nothing of %s", page, language)
	}
	return all
}

// The code in docs/embedding.md must equal the Go example, which go test runs and whose output it
// checks.
func TestEmbedding_CodeMatchesTheExample(t *testing.T) {
	example, err := os.ReadFile(filepath.Join(moduleRoot(t), "backend", "gossip", "example_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	_, code, _ := strings.Cut(joinCodeBlocks(t, "embedding.md", "go"), "\nfunc joinFleetAndQuery(")
	if code == "" || !strings.Contains(string(example), "\nfunc joinFleetAndQuery("+code) {
		t.Error("docs/embedding.md shows something else than what backend/gossip/example_test.go runs")
	}
}

// This test builds another module that fetches this module by its repository address, as
// docs/embedding.md describes. Git is configured to redirect that address to a temporary repository
// with the current working tree.
func TestEmbedding_AnotherModuleBuildsWithItByAddress(t *testing.T) {
	t.Parallel()
	testenv.RequireCommand(t, "git")
	top, dir := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(joinCodeBlocks(t, "embedding.md", "go")), 0o600); err != nil {
		t.Fatal(err)
	}
	shell := func(env []string, line string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", line)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", strings.TrimSpace(line), err, out)
		}
		return string(out)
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
		"GOPRIVATE=example.org", "GONOSUMDB=*", "GOFLAGS=-modcacherw -trimpath", "CGO_ENABLED=0",
		"GIT_CONFIG_GLOBAL=/dev/null", "GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://" + top + "/.insteadOf", "GIT_CONFIG_VALUE_0=https://example.org/",
	}
	shell(env, "go mod init example.org/program")
	shell(env, strings.ReplaceAll(joinCodeBlocks(t, "embedding.md", "sh"), "ADDRESS", "example.org/orthanc-oauth.git"))
	shell(env, "go build -o ./ . orthanc-oauth/cmd/orthanc-oauth") // go tool would build with cgo, which doubles the work
	if version := shell(env, "./orthanc-oauth version"); !strings.HasPrefix(version, "orthanc-oauth 0.0.0-") {
		t.Errorf("the version is %s", version)
	}
}
