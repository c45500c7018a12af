package config

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

var (
	jsonBlock = regexp.MustCompile("(?ms)^ *```json\n(.*?)^ *```")
	namedFile = regexp.MustCompile(`"(UsersFile|AdminTokenFile|[A-Za-z]*SecretFile|SecretKeyFile|PasswordFile)": "([^"]+)"`)
)

// TestReadme_ExamplesAreAccepted parses every JSON block in the pages that operators copy from, the
// way Orthanc or the sidecar would. It creates the files that the examples name, and adds a server
// to examples that have none.
func TestReadme_ExamplesAreAccepted(t *testing.T) {
	for _, doc := range []struct {
		file  string
		least int
	}{
		{"README.md", 1},
		{"docs/install/plugin.md", 0},
		{"docs/install/sidecar.md", 0},
		{"docs/install/docker.md", 0},
		{"docs/install/kubernetes.md", 0},
		{"docs/install/windows.md", 0},
		{"docs/install/upgrading.md", 0},
		{"docs/python-plugin.md", 0},
		{"docs/operations/README.md", 0},
		{"docs/operations/secrets.md", 0},
		{"docs/operations/troubleshooting.md", 0},
		{"docs/operations/distributed-caching.md", 1},
		{"docs/operations/redis.md", 1},
		{"docs/reference/providers.md", 1},
	} {
		raw, err := os.ReadFile("../../../" + doc.file)
		if err != nil {
			t.Fatal(err)
		}
		blocks := jsonBlock.FindAllStringSubmatch(string(raw), -1)
		if len(blocks) < doc.least {
			t.Errorf("%s: %d JSON blocks", doc.file, len(blocks))
		}
		for i, block := range blocks {
			text := withTempSecretFiles(t, strings.TrimSpace(block[1]))
			if keys, found := strings.CutPrefix(text, `{"CacheBackend"`); found && !strings.Contains(text, `"Servers"`) {
				text = withServer("", `"CacheBackend"`+strings.TrimSuffix(strings.TrimSpace(keys), "}")+", ")
			}
			conf, err := Parse([]byte(text), Options{Sidecar: strings.Contains(text, "UsersFile"), Expand: true})
			switch {
			case err != nil:
				t.Errorf("%s, example %d: %v\n%s", doc.file, i+1, err, block[1])
			case len(conf.Warnings) > 0:
				t.Errorf("%s, example %d warns: %v", doc.file, i+1, conf.Warnings)
			}
		}
	}
}

// withTempSecretFiles replaces the secret files that a configuration names by temporary files that exist.
func withTempSecretFiles(t *testing.T, text string) string {
	t.Helper()
	dir := t.TempDir()
	return namedFile.ReplaceAllStringFunc(text, func(pair string) string {
		parts := namedFile.FindStringSubmatch(pair)
		name := filepath.Join(dir, filepath.Base(parts[2]))
		if err := os.WriteFile(name, []byte(strings.Repeat("A", 43)+"=\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		return `"` + parts[1] + `": ` + strconv.Quote(name)
	})
}
