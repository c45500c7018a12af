package archtest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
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

// The code in docs/embedding.md must equal the copy, which go test runs and whose output it
// checks.
func TestEmbedding_CodeMatchesTheExample(t *testing.T) {
	example, err := os.ReadFile(filepath.Join(moduleRoot(t), "backend", "gossip", "embedding_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	_, code, _ := strings.Cut(joinCodeBlocks(t, "embedding.md", "go"), "\nfunc serve(")
	if code == "" || !strings.Contains(string(example), "\nfunc serve("+code) {
		t.Error("docs/embedding.md shows something else than what backend/gossip/embedding_test.go runs")
	}
}

// The Go lines of the README must be those of an example that go test compiles, without its error checks.
func TestReadme_GoLinesMatchTheExample(t *testing.T) {
	example, err := os.ReadFile(filepath.Join(moduleRoot(t), "backend", "gossip", "example_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	const errorCheck = "\tif err != nil {\n\t\tlog.Fatal(err)\n\t}\n"
	withoutChecks := strings.ReplaceAll(string(example), errorCheck, "")
	unindented := strings.ReplaceAll(withoutChecks, "\n\t", "\n")
	if !strings.Contains(unindented, "\nfunc ExampleNewMember() {\n"+joinCodeBlocks(t, "../README.md", "go")) {
		t.Error("README.md shows other Go lines than ExampleNewMember in backend/gossip/example_test.go")
	}
}
