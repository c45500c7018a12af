package compattest

import (
	"encoding/json"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// The Go API is what the previous release documents: its page on embedding, its Example functions and
// the comments of its public packages. Any other exported name may change.

const embeddingPage = "docs/embedding.md"

var (
	// publicPackage matches the folders of the packages that other modules can import.
	publicPackage = regexp.MustCompile(`^(backend|cluster|tokens)(/|$)`)
	// exportedName also matches words of English, so it is applied only to code.
	exportedName = regexp.MustCompile(`\b[A-Z]\w*`)
	// codeInPage matches the Go program and the inline code of a page.
	codeInPage = regexp.MustCompile("(?s)```go\n.*?```|`[^`\n]+`")
	// codeInComment matches the code blocks and the links of a package comment.
	codeInComment = regexp.MustCompile(`(?m)^\t.*$|\[\*?[\w.]+\]`)
)

// listPublicFiles returns the Go files of the previous release's public packages that end in suffix.
func listPublicFiles(t *testing.T, suffix string) []string {
	t.Helper()
	return slices.DeleteFunc(strings.Fields(runGit(t, "ls-tree", "-r", "--name-only", previousCommit())), func(file string) bool {
		return !publicPackage.MatchString(file) || strings.Contains(file, "/internal/") || !strings.HasSuffix(file, suffix)
	})
}

// previousModule returns the module path of the previous release, which differs from the current one
// after scripts/set-module-path.
func previousModule(t *testing.T) string {
	t.Helper()
	return strings.Fields(readPreviousFile(t, "go.mod"))[1]
}

// runTool runs a program that compiles packages, and returns its standard output.
func runTool(t *testing.T, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = ModuleRoot(t)
	// With these settings, the program reuses the packages that were compiled for the binary.
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOFLAGS="+os.Getenv("GOFLAGS")+" -trimpath")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %v: %v\n%s%s", filepath.Base(program), args, err, out, stderr.String())
	}
	return string(out)
}

// The programs come from the commit of the previous release, so nobody can adapt them to a change. The
// examples also run, and must print what they did in that release.
func TestPromise_DocumentedPrograms(t *testing.T) {
	t.Parallel()
	_, program, _ := strings.Cut(readPreviousFile(t, embeddingPage), "```go\n")
	program, _, _ = strings.Cut(program, "```")
	t.Run(embeddingPage, func(t *testing.T) { compile(t, "main.go", program, "build") })

	examples := listPublicFiles(t, "/example_test.go")
	if len(examples) == 0 {
		t.Fatal("the previous release has no examples")
	}
	for _, file := range examples {
		t.Run(file, func(t *testing.T) {
			runTool(t, compile(t, path.Base(file), readPreviousFile(t, file), "test", "-c", "-vet=off"))
		})
	}
}

// compile builds one source file of the previous release as a package of the current module, without
// writing into the checkout. It returns the path of the program.
func compile(t *testing.T, name, source string, goCommand ...string) string {
	t.Helper()
	const virtualPackage = "./internal/testkit/compattest/documented"
	dir := t.TempDir()
	sourceFile, overlayFile, binary := filepath.Join(dir, name), filepath.Join(dir, "overlay.json"), filepath.Join(dir, "program")
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{path.Join(virtualPackage, name): sourceFile}})
	if err != nil {
		t.Fatal(err)
	}
	source = strings.ReplaceAll(source, `"`+previousModule(t)+"/", `"`+module+"/")
	for file, content := range map[string]string{sourceFile: source, overlayFile: string(overlay)} {
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	runTool(t, "go", append(goCommand, "-overlay", overlayFile, "-ldflags=-s -w", "-o", binary, virtualPackage)...)
	return binary
}

// The documents also recommend names that none of their programs uses, such as Manager.Replace.
func TestPromise_DocumentedNames(t *testing.T) {
	t.Parallel()
	testenv.RequireFullRun(t, testenv.GitHistory)
	top, release := ModuleRoot(t), Previous(t)
	tools, _ := fs.Glob(os.DirFS(top), ".cache/bin/apidiff-*")
	previousAPI := filepath.Join(filepath.Dir(release.Binary), "api")
	if len(tools) == 0 || !fileExists(previousAPI) {
		testenv.SkipOrFail(t, "apidiff or the Go API of %s is missing: make before builds them", release.Name)
	}
	text, err := os.ReadFile(filepath.Join(top, offeredFile))
	if err != nil {
		t.Fatal(err)
	}
	_, excepted := parseOffered(string(text), "api")
	documented, oldModule := collectDocumentedNames(t), previousModule(t)
	apidiff, currentAPI := filepath.Join(top, slices.Max(tools)), filepath.Join(t.TempDir(), "api")
	runTool(t, apidiff, "-m", "-w", currentAPI, module)
	for line := range strings.Lines(runTool(t, apidiff, "-m", "-incompatible", previousAPI, currentAPI)) {
		change := strings.ReplaceAll(strings.TrimPrefix(strings.TrimSpace(line), "- "), module+"/", oldModule+"/")
		if breaksDocumentedName(change, documented) && !slices.Contains(excepted, change) {
			t.Errorf("programs that follow the documents of %s no longer compile: %s", release.Name, change)
		}
	}
}

// collectDocumentedNames returns the exported identifiers in the code that the previous release documents.
func collectDocumentedNames(t *testing.T) []string {
	t.Helper()
	code := codeInPage.FindAllString(readPreviousFile(t, embeddingPage), -1)
	for _, file := range listPublicFiles(t, ".go") {
		if path.Base(file) == "example_test.go" {
			code = append(code, readPreviousFile(t, file))
		} else if !strings.HasSuffix(file, "_test.go") {
			parsed, err := parser.ParseFile(token.NewFileSet(), file, readPreviousFile(t, file), parser.PackageClauseOnly|parser.ParseComments)
			if err != nil {
				t.Fatal(err)
			}
			code = append(code, codeInComment.FindAllString(parsed.Doc.Text(), -1)...)
		}
	}
	return exportedName.FindAllString(strings.Join(code, "\n"), -1)
}

// breaksDocumentedName reports whether a line of apidiff is about a public package, and only about
// documented identifiers. A new value of a constant breaks no program.
func breaksDocumentedName(change string, documented []string) bool {
	subject, how, _ := strings.Cut(change, ": ")
	folder, name, _ := strings.Cut(strings.TrimPrefix(subject, "./"), ".")
	if removed, isPackage := strings.CutPrefix(subject, "package "); isPackage {
		return slices.ContainsFunc([]string{"/backend", "/cluster", "/tokens"}, func(root string) bool {
			return strings.Contains(removed, root) && !strings.Contains(removed, "/internal/")
		})
	}
	before, after, isChanged := strings.Cut(strings.TrimPrefix(how, "changed from "), " to ")
	isHarmless := strings.HasPrefix(how, "value changed ") || isChanged && before == after
	if isHarmless || !publicPackage.MatchString(folder) {
		return false
	}
	name, _, _ = strings.Cut(name, ",") // A comma precedes the method set in which apidiff found a method.
	identifiers := exportedName.FindAllString(name, -1)
	if how == "added" { // A new method breaks every implementation of a documented interface.
		identifiers = identifiers[:1]
	}
	return !slices.ContainsFunc(identifiers, func(identifier string) bool { return !slices.Contains(documented, identifier) })
}

func TestBreaksDocumentedName(t *testing.T) {
	documented := []string{"Backend", "Config", "Manager", "Open", "Replace"}
	for change, want := range map[string]bool{
		"./tokens.Open: removed": true,
		"./tokens.(*Manager).Replace: changed from func() to func(int)": true,
		"./backend.Backend.Flush: added":                                true,
		"package example.org/module/backend/redis: removed":             true,
		"./tokens.(*Manager).Vet: removed":                              false,
		"./cluster.Config.Replicas: removed":                            false,
		"./backend.Store.Replace: removed":                              false,
		"./internal/app/node.Config: removed":                           false,
		"./chaos/storm.Config: removed":                                 false,
		"package example.org/module/chaos/storm: removed":               false,
		"./tokens.Open: value changed from 1 to 2":                      false,
		"./tokens.Open: changed from func(a.T) to func(a.T)":            false,
	} {
		if got := breaksDocumentedName(change, documented); got != want {
			t.Errorf("%s: got %v, want %v", change, got, want)
		}
	}
}
