package archtest

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"testing"
)

// A panic's value can contain a token, so the product may log or format it only through
// taskgroup.DescribePanic.
func TestPanicValuesAreNeverPrinted(t *testing.T) {
	files := token.NewFileSet()
	described := 0
	for _, s := range parseModule(t, files) {
		if matchesAny(testSupportPackages, s.pkg) {
			continue
		}
		for node := range ast.Preorder(s.file) {
			call, isCall := node.(*ast.CallExpr)
			if !isCall {
				continue
			}
			for i := 1; i < len(call.Args); i++ {
				if !isPanicLabel(call.Args[i-1]) {
					continue
				}
				value, isCall := call.Args[i].(*ast.CallExpr)
				if isCall && (types.ExprString(value.Fun) == "taskgroup.DescribePanic" || types.ExprString(value.Fun) == "DescribePanic") {
					described++
				} else {
					t.Errorf("%s: pass the panic's value through taskgroup.DescribePanic", files.Position(call.Pos()))
				}
			}
		}
	}
	if described < 3 {
		t.Errorf("%d uses of DescribePanic found; the test no longer checks anything", described)
	}
}

// isPanicLabel reports whether an argument announces a panic's value: it is the log key "panic", or
// a format that ends in "panic: " and a verb.
func isPanicLabel(arg ast.Expr) bool {
	literal, isLiteral := arg.(*ast.BasicLit)
	return isLiteral && panicLabel.MatchString(literal.Value)
}

var panicLabel = regexp.MustCompile(`^"panic"$|panic[a-z ]*: %[+#]?[a-z]"$`)
