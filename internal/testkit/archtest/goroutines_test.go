package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"testing"
)

// packagesInOrthanc are the packages that run inside Orthanc, where a panic in any goroutine would
// crash the imaging server.
var packagesInOrthanc = []string{
	"./plugin/...", "./internal/app/...", "./internal/ops/...", "./internal/datapath/...", "./internal/delivery/...",
	"./internal/domain/...", "./internal/netx/...", "./internal/util/...", "./internal/secret",
	"./tokens/...", "./backend", "./backend/gossip/...", "./backend/redis", "./cluster",
}

// harmlessCalls are the names of functions that only wait, or wake a waiting goroutine. A bug in
// this project cannot make them panic.
var harmlessCalls = []string{"close", "Close", "NetConn", "Wait", "wait", "cancel"}

// findUnguardedGoroutines returns the positions at which the files of one package start a goroutine
// that does not recover from panics. It considers go statements, Go methods and AfterFunc.
func findUnguardedGoroutines(files []*ast.File) (found []token.Pos) {
	index := recoveryIndex{}
	index.addFunctions(files, isRecover)
	index.addFunctions(files, func(call *ast.CallExpr) bool { return index.helpers[calleeName(call.Fun)] })
	for _, f := range files {
		for node := range ast.Preorder(f) {
			for _, body := range goroutineBodies(node) {
				if !index.recovers(body) {
					found = append(found, node.Pos())
				}
			}
		}
	}
	return found
}

// goroutineBodies returns the function that a node runs in a new goroutine, if any. It skips
// taskgroup.Group.Go, which recovers by itself.
func goroutineBodies(node ast.Node) []ast.Expr {
	switch n := node.(type) {
	case *ast.GoStmt:
		return []ast.Expr{n.Call.Fun}
	case *ast.CallExpr:
		if _, method := n.Fun.(*ast.SelectorExpr); !method || len(n.Args) == 0 || isTaskGroupGo(n) {
			return nil
		}
		last := n.Args[len(n.Args)-1:]
		switch calleeName(n.Fun) {
		case "Go":
			return last
		case "AfterFunc":
			// A callback that is passed by name is usually a cancel function from the caller, and
			// cannot be analysed here.
			if _, literal := last[0].(*ast.FuncLit); literal {
				return last
			}
		}
	}
	return nil
}

// isTaskGroupGo reports whether a call is taskgroup.Group.Go. That method has two arguments,
// whereas the Go methods of WaitGroup and errgroup have one.
func isTaskGroupGo(call *ast.CallExpr) bool {
	return calleeName(call.Fun) == "Go" && len(call.Args) == 2
}

// recoveryIndex records which functions of a package recover from panics. It identifies functions
// only by name, so two methods with the same name count as one. That can hide an unguarded
// goroutine, but cannot cause a false alarm.
type recoveryIndex struct {
	helpers map[string]bool // functions that call recover and are meant to be deferred
	safe    map[string]bool // functions that recover from their own panics
}

// addFunctions records as helpers the functions that call recover, and as safe the functions that
// defer a call for which recovers is true.
func (i *recoveryIndex) addFunctions(files []*ast.File, recovers func(*ast.CallExpr) bool) {
	if i.helpers == nil {
		i.helpers, i.safe = map[string]bool{"Recover": true}, make(map[string]bool) // taskgroup.Recover
	}
	for _, f := range files {
		for _, decl := range f.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if !ok || fn.Body == nil {
				continue
			}
			if callsDirectly(fn.Body, isRecover) {
				i.helpers[fn.Name.Name] = true
			}
			if defersRecovery(fn.Body, recovers) {
				i.safe[fn.Name.Name] = true
			}
		}
	}
}

func isRecover(call *ast.CallExpr) bool { return calleeName(call.Fun) == "recover" }

// recovers reports whether the function that a goroutine runs recovers from panics, or cannot
// panic.
func (i *recoveryIndex) recovers(body ast.Expr) bool {
	lit, ok := body.(*ast.FuncLit)
	if !ok {
		return i.isSafeCall(calleeName(body))
	}
	recovers := func(call *ast.CallExpr) bool { return isRecover(call) || i.helpers[calleeName(call.Fun)] }
	return defersRecovery(lit.Body, recovers) || i.onlySafeCalls(lit.Body)
}

func (i *recoveryIndex) isSafeCall(name string) bool {
	return i.safe[name] || slices.Contains(harmlessCalls, name)
}

func (i *recoveryIndex) onlySafeCalls(body *ast.BlockStmt) bool {
	for node := range ast.Preorder(body) {
		if call, ok := node.(*ast.CallExpr); ok && !i.isSafeCall(calleeName(call.Fun)) {
			return false
		}
	}
	return true
}

// defersRecovery reports whether a body defers a recovery helper, or a function literal that calls
// recover.
func defersRecovery(body *ast.BlockStmt, recovers func(*ast.CallExpr) bool) bool {
	for _, stmt := range body.List {
		d, ok := stmt.(*ast.DeferStmt)
		if !ok {
			continue
		}
		if lit, isLit := d.Call.Fun.(*ast.FuncLit); isLit && callsDirectly(lit.Body, isRecover) || !isLit && recovers(d.Call) {
			return true
		}
	}
	return false
}

// callsDirectly reports whether a body makes a call that match accepts, not counting calls in
// nested function literals.
func callsDirectly(body *ast.BlockStmt, match func(*ast.CallExpr) bool) bool {
	found := false
	ast.Inspect(body, func(node ast.Node) bool {
		if call, ok := node.(*ast.CallExpr); ok && match(call) {
			found = true
		}
		_, inner := node.(*ast.FuncLit)
		return !inner
	})
	return found
}

// calleeName returns the last identifier of a called expression, such as Go for wg.Go.
func calleeName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}

func TestGoroutines_InsideOrthancEachRecovers(t *testing.T) {
	files := token.NewFileSet()
	packages := make(map[string][]*ast.File)
	for _, s := range parseModule(t, files) {
		if matchesAny(packagesInOrthanc, s.pkg) {
			packages[s.pkg] = append(packages[s.pkg], s.file)
		}
	}
	for _, pkg := range packages {
		for _, pos := range findUnguardedGoroutines(pkg) {
			t.Errorf("%s: a panic in this goroutine ends Orthanc", files.Position(pos))
		}
	}
}

func TestFindUnguardedGoroutines_DetectsMissingRecovery(t *testing.T) {
	const head = `package p
		func helper() { if v := recover(); v != nil { println(v) } }
		func safe() { defer helper(); work() }
		func work() {}
		func f() { `
	cases := []struct {
		why, body string
		want      int
	}{
		{"a bare call", `go work()`, 1},
		{"a literal without recovery", `go func() { work() }()`, 1},
		{"WaitGroup.Go", `wg.Go(func() { work() })`, 1},
		{"a task of a task group", `x.life.Go("work", func(ctx context.Context) { work() })`, 0},
		{"a timer", `time.AfterFunc(d, func() { work() })`, 1},
		{"recover outside a defer", `go func() { recover(); work() }()`, 1},
		{"recover in a nested goroutine", `go func() { go func() { defer helper() }(); work() }()`, 1},
		{"recover in a literal", `go func() { defer func() { if v := recover(); v != nil { work() } }(); work() }()`, 0},
		{"a helper", `wg.Go(func() { defer x.helper(); work() })`, 0},
		{"a function that recovers", `go safe()`, 0},
		{"the task group's Recover", `go func() { defer life.Recover(log, "work"); work() }()`, 0},
		{"a literal that only calls a function that recovers", `wg.Go(func() { x.safe() })`, 0},
		{"a wait", `go func() { defer close(done); wg.Wait() }()`, 0},
		{"a timer with a callback from elsewhere", `time.AfterFunc(d, bite)`, 0},
		{"a cancellation", `context.AfterFunc(ctx, func() { cancel(why) })`, 0},
	}
	for _, c := range cases {
		t.Run(c.why, func(t *testing.T) {
			file, err := parser.ParseFile(token.NewFileSet(), "planted.go", head+c.body+" }", parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			if got := findUnguardedGoroutines([]*ast.File{file}); len(got) != c.want {
				t.Errorf("found %d, want %d", len(got), c.want)
			}
		})
	}
}
