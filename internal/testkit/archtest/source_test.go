package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// sourceRule is a rule for the module's non-test source files.
type sourceRule struct {
	description    string
	except         []string // the packages that are exempt
	findViolations func(f sourceFile) []token.Pos

	// planted is the source of a sample file that breaks the rule when it is placed in the package
	// plantedIn. It proves that the rule can fail.
	planted   string
	plantedIn string
}

// sourceFile is one parsed file and the import path of its package.
type sourceFile struct {
	pkg  string
	file *ast.File
}

var sourceRules = []sourceRule{
	{
		description:    "only cmd ends the process",
		except:         []string{"./cmd/...", "./internal/util/taskgroup"}, // The latter ends only this module's test binaries.
		findViolations: findUses("os", "Exit"),
		planted:        "package node\nimport \"os\"\nfunc f() { os.Exit(1) }",
		plantedIn:      "./internal/app/node",
	},
	{
		description:    "log.Fatal ends the process as well",
		findViolations: findUses("log", "Fatal", "Fatalf", "Fatalln"),
		planted:        "package node\nimport stdlog \"log\"\nfunc f() { stdlog.Fatalf(\"no\") }",
		plantedIn:      "./internal/app/node",
	},
	{
		description:    "only the plugin needs cgo, under whatever build tag",
		except:         []string{"./plugin/..."},
		findViolations: findImport("C"),
		planted:        "//go:build someday\n\npackage cluster\nimport \"C\"",
		plantedIn:      "./cluster",
	},
	{
		description:    "no init: a reset of Orthanc begins anew in the same process",
		except:         []string{"./cmd/..."},
		findViolations: findFunctions("init"),
		planted:        "package tokens\nfunc init() {}",
		plantedIn:      "./tokens",
	},
	{
		description:    "programs are in plugin and cmd",
		except:         []string{"./plugin", "./cmd/..."},
		findViolations: findFunctions("main"),
		planted:        "package main\nfunc main() {}",
		plantedIn:      "./internal/testkit/proctest",
	},
	{
		description:    "no package-level Once: it would hold for the first life of the plugin only",
		findViolations: findPackageVars("sync", "Once"),
		planted:        "package proxy\nimport \"sync\"\nvar once sync.Once",
		plantedIn:      "./internal/datapath/proxy",
	},
	{
		description:    "metrics are built on a Registerer that is passed in",
		findViolations: findUses("github.com/prometheus/client_golang/prometheus", "DefaultRegisterer", "DefaultGatherer", "Register", "MustRegister"),
		planted:        "package proxy\nimport p \"github.com/prometheus/client_golang/prometheus\"\nfunc f() { p.MustRegister(nil) }",
		plantedIn:      "./internal/datapath/proxy",
	},
	{
		description:    "the logger is passed in",
		findViolations: findUses("log/slog", "Default", "SetDefault"),
		planted:        "package tokens\nimport \"log/slog\"\nvar _ = slog.Default",
		plantedIn:      "./tokens",
	},
	{
		description:    "goroutines of the product start in internal/util/taskgroup, which recovers, refuses and waits",
		except:         slices.Concat([]string{"./internal/util/taskgroup"}, mayStartBareGoroutines),
		findViolations: findBareGoroutines,
		planted:        "package gossip\nfunc f() { g.tasks.Go(func() { defer g.recovered(); work() }) }",
		plantedIn:      "./backend/gossip",
	},
	{
		description:    "netutil recognizes socket errors, because their POSIX names never match on Windows",
		except:         []string{"./internal/netx/netutil", "./internal/testkit/memnet"},
		findViolations: findSocketErrnos,
		planted:        "package cluster\nimport \"syscall\"\nfunc f(err error) bool { return errors.Is(err, syscall.ECONNRESET) }",
		plantedIn:      "./cluster",
	},
	{
		description:    "the text of a socket error differs between systems, so nothing matches on it",
		findViolations: findSocketErrorTexts,
		planted:        "package cluster\nfunc f(err error) bool { return strings.Contains(err.Error(), \"connection refused\") }",
		except:         []string{"./chaos/..."},
		plantedIn:      "./cluster",
	},
	{
		description:    "a package is one idea; these names are none",
		findViolations: findVaguePackageName,
		planted:        "package util",
		plantedIn:      "./internal/util",
	},
}

// mayStartBareGoroutines lists the packages that need not use package taskgroup. They do not run
// inside Orthanc, only in a test or a command, and there a panic should end the process.
var mayStartBareGoroutines = []string{
	"./cmd/...", "./chaos/...", "./internal/testkit/idptest/...", "./internal/testkit/proctest/...",
	"./internal/testkit/memnet/...", "./backend/backendtest/...", "./internal/testkit/redistest/...",
}

// findBareGoroutines finds go statements and calls of the Go method of a WaitGroup or an errgroup.
// Timer callbacks are checked in goroutines_test.go.
func findBareGoroutines(s sourceFile) (found []token.Pos) {
	for node := range ast.Preorder(s.file) {
		call, isCall := node.(*ast.CallExpr)
		_, bare := node.(*ast.GoStmt)
		if bare || isCall && calleeName(call.Fun) == "Go" && !isTaskGroupGo(call) {
			found = append(found, node.Pos())
		}
	}
	return found
}

// findImport returns a function that finds the imports of a path.
func findImport(path string) func(sourceFile) []token.Pos {
	return func(s sourceFile) (found []token.Pos) {
		for _, spec := range s.file.Imports {
			if spec.Path.Value == strconv.Quote(path) {
				found = append(found, spec.Pos())
			}
		}
		return found
	}
}

// findUses returns a function that finds uses of the given names from a package, even if the
// package is imported under an alias.
func findUses(path string, names ...string) func(sourceFile) []token.Pos {
	return func(s sourceFile) (found []token.Pos) {
		for node := range ast.Preorder(s.file) {
			if sel, ok := node.(*ast.SelectorExpr); ok && selectsFromPackage(s.file, sel, path, names...) {
				found = append(found, sel.Pos())
			}
		}
		return found
	}
}

func selectsFromPackage(f *ast.File, sel *ast.SelectorExpr, path string, names ...string) bool {
	x, ok := sel.X.(*ast.Ident)
	local := localImportName(f, path)
	return ok && local != "" && x.Name == local && slices.Contains(names, sel.Sel.Name)
}

// localImportName returns the name under which a file imports a package, or "" if the file does not
// import it.
func localImportName(f *ast.File, imported string) string {
	for _, spec := range f.Imports {
		switch {
		case spec.Path.Value != strconv.Quote(imported):
		case spec.Name != nil:
			return spec.Name.Name
		default:
			return path.Base(imported)
		}
	}
	return ""
}

// findFunctions returns a function that finds top-level functions with the given name. It ignores
// methods.
func findFunctions(name string) func(sourceFile) []token.Pos {
	return func(s sourceFile) (found []token.Pos) {
		for _, decl := range s.file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && f.Recv == nil && f.Name.Name == name {
				found = append(found, f.Pos())
			}
		}
		return found
	}
}

// findPackageVars returns a function that finds package-level variables that are declared with the
// given type.
func findPackageVars(path, name string) func(sourceFile) []token.Pos {
	return func(s sourceFile) (found []token.Pos) {
		for _, decl := range s.file.Decls {
			d, ok := decl.(*ast.GenDecl)
			if !ok || d.Tok != token.VAR {
				continue
			}
			for _, spec := range d.Specs {
				if sel, ok := spec.(*ast.ValueSpec).Type.(*ast.SelectorExpr); ok && selectsFromPackage(s.file, sel, path, name) {
					found = append(found, spec.Pos())
				}
			}
		}
		return found
	}
}

// socketErrno matches the names of the error numbers that sockets return, on Unix and on Windows.
var socketErrno = regexp.MustCompile(`^(WSAE[A-Z]+|E(CONN|ADDR|NET|HOST)[A-Z]+|EPIPE|ETIMEDOUT|ENOTCONN)$`)

// findSocketErrnos finds uses of a socket's error numbers. It allows them as arguments of
// fmt.Errorf, because creating such an error works on every system.
func findSocketErrnos(s sourceFile) (found []token.Pos) {
	ast.Inspect(s.file, func(node ast.Node) bool {
		if sel, ok := node.(*ast.SelectorExpr); ok && socketErrno.MatchString(sel.Sel.Name) {
			found = append(found, sel.Pos())
		}
		call, isCall := node.(*ast.CallExpr)
		return !isCall || calleeName(call.Fun) != "Errorf"
	})
	return found
}

// socketErrorText matches what Linux calls the common errors of a socket.
var socketErrorText = regexp.MustCompile(`connection (refused|reset|timed out)|broken pipe|already in use|assign requested address|no route to host|network is unreachable`)

// findSocketErrorTexts finds calls of package strings that look for the text of a socket error.
func findSocketErrorTexts(s sourceFile) (found []token.Pos) {
	for node := range ast.Preorder(s.file) {
		call, ok := node.(*ast.CallExpr)
		if !ok || !slices.Contains([]string{"Contains", "HasPrefix", "HasSuffix", "Index", "Cut"}, calleeName(call.Fun)) {
			continue
		}
		for _, arg := range call.Args {
			if lit, ok := arg.(*ast.BasicLit); ok && socketErrorText.MatchString(lit.Value) {
				found = append(found, lit.Pos())
			}
		}
	}
	return found
}

func findVaguePackageName(s sourceFile) []token.Pos {
	vague := []string{"util", "utils", "common", "types", "helpers", "misc", "shared"}
	if slices.Contains(vague, path.Base(s.pkg)) || slices.Contains(vague, s.file.Name.Name) {
		return []token.Pos{s.file.Name.Pos()}
	}
	return nil
}

func TestSource_FollowsTheRules(t *testing.T) {
	files := token.NewFileSet()
	sources := parseModule(t, files)
	for _, rule := range sourceRules {
		t.Run(rule.description, func(t *testing.T) {
			for _, s := range sources {
				if matchesAny(rule.except, s.pkg) {
					continue
				}
				for _, pos := range rule.findViolations(s) {
					t.Error(files.Position(pos))
				}
			}
		})
	}
}

func TestSource_EveryRuleCatchesAPlantedFile(t *testing.T) {
	for _, rule := range sourceRules {
		t.Run(rule.description, func(t *testing.T) {
			file, err := parser.ParseFile(token.NewFileSet(), "planted.go", rule.planted, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			s := sourceFile{pkg: fullPath(rule.plantedIn), file: file}
			if matchesAny(rule.except, s.pkg) || len(rule.findViolations(s)) == 0 {
				t.Error("not caught")
			}
		})
	}
}

// metricName matches the string literal with which one of the product's metrics is defined.
var metricName = regexp.MustCompile(`^"(orthanc|dicomweb)_oauth_[a-z_]+"$`)

// metricOwners returns, for each metric name, the packages that contain it as a literal.
func metricOwners(sources []sourceFile) map[string][]string {
	owners := make(map[string][]string)
	for _, s := range sources {
		for node := range ast.Preorder(s.file) {
			lit, ok := node.(*ast.BasicLit)
			if ok && metricName.MatchString(lit.Value) && !slices.Contains(owners[lit.Value], s.pkg) {
				owners[lit.Value] = append(owners[lit.Value], s.pkg)
			}
		}
	}
	return owners
}

// Two packages cannot register the same metric with different labels or help texts in one process.
// The second registration would fail, and the instance would not start.
func TestSource_EachMetricBelongsToOnePackage(t *testing.T) {
	var inNode []sourceFile
	for _, s := range parseModule(t, token.NewFileSet()) {
		if matchesAny(packagesInOrthanc, s.pkg) {
			inNode = append(inNode, s)
		}
	}
	for name, owners := range metricOwners(inNode) {
		if len(owners) > 1 {
			t.Errorf("%s is made by %v", name, owners)
		}
	}
}

func TestMetricOwners_FindsTwoPackagesWithOneName(t *testing.T) {
	var sources []sourceFile
	for _, pkg := range []string{"a", "b"} {
		text := "package " + pkg + "\nconst name, prefix = \"orthanc_oauth_hits_total\", \"orthanc_oauth\""
		file, err := parser.ParseFile(token.NewFileSet(), pkg+".go", text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		sources = append(sources, sourceFile{pkg: pkg, file: file})
	}
	got := metricOwners(sources)
	if len(got) != 1 || len(got[`"orthanc_oauth_hits_total"`]) != 2 {
		t.Errorf("owners = %v, want one name of two packages", got)
	}
}

// parseModule parses every non-test file of the module, regardless of build tags. Reading the files
// in this process also tells the test cache that the result depends on them.
func parseModule(t *testing.T, files *token.FileSet) []sourceFile {
	t.Helper()
	var out []sourceFile
	walkFiles(t, ".go", func(name string, text []byte) {
		if strings.HasSuffix(name, "_test.go") {
			return
		}
		file, err := parser.ParseFile(files, name, text, parser.SkipObjectResolution)
		if err != nil {
			t.Logf("%v; the compiler will say more", err)
			return
		}
		out = append(out, sourceFile{pkg: path.Join(module, path.Dir(name)), file: file})
	})
	return out
}

// walkFiles calls f for every file in the module with the extension ext, with the file's
// slash-separated path from the module root and its content. It skips the folders that the go
// command skips.
func walkFiles(t *testing.T, ext string, f func(name string, text []byte)) {
	t.Helper()
	top := moduleRoot(t)
	err := filepath.WalkDir(top, func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(top, name)
		if err != nil {
			return err
		}
		if d.IsDir() {
			_, noModule := os.Stat(filepath.Join(name, "go.mod"))
			if rel != "." && (noModule == nil || strings.ContainsRune("._", rune(d.Name()[0])) || slices.Contains([]string{"testdata", "build", "vendor"}, d.Name())) {
				return fs.SkipDir
			}
			return nil
		}
		if filepath.Ext(name) != ext || !d.Type().IsRegular() {
			return nil
		}
		text, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		f(filepath.ToSlash(rel), text)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
