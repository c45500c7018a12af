package archtest

import (
	"fmt"
	"go/ast"
	"go/token"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/doctest"
)

const messagesPage = "../../../docs/reference/messages.md"

// adviceRow matches a table row with log messages and the action that an operator should take.
var adviceRow = regexp.MustCompile("(?m)^\\| (`.*`) \\| (.+) \\|$")

// adviceInMessage matches a message that goes on to say what to do, or that nothing needs to be done.
var adviceInMessage = regexp.MustCompile(`[;,] (so |but )?(check|configure|correct|find|fix|look for|no action is needed|please report|restart|run|use|if [^,]+, (add|check))\b`)

// logLine is a warning or an error that the product logs.
type logLine struct {
	message   string
	hasAdvice bool // The message or its attribute "hint" says what to do.
}

// TestDocs_WarningsAndErrorsMatchTheCode checks that an operator learns what to do about every
// warning and error: from the line itself, or from its row on the page. A line that has its own
// advice needs a row only if there is more to say. The advice in the rows is maintained on the page.
func TestDocs_WarningsAndErrorsMatchTheCode(t *testing.T) {
	logged := map[string][]logLine{}
	for _, s := range parseModule(t, token.NewFileSet()) {
		if matchesAny(testSupportPackages, s.pkg) {
			continue
		}
		for node := range ast.Preorder(s.file) {
			if call, isCall := node.(*ast.CallExpr); isCall {
				if level, message := loggedMessage(call); message != "" {
					logged[level] = append(logged[level], logLine{message, hasHint(call) || adviceInMessage.MatchString(message)})
				}
			}
		}
	}
	for _, level := range []string{"errors", "warnings"} {
		if len(logged[level]) < 10 {
			t.Fatalf("%d %s found; the test no longer checks anything", len(logged[level]), level)
		}
		doctest.CheckSection(t, messagesPage, level, adviceTable(t, level, logged[level]))
	}
}

// adviceTable returns the Markdown table for the given lines, with the advice that the page already
// has for each. Lines with the same advice share a row. A line that has no advice in either place
// fails the test.
func adviceTable(t *testing.T, part string, lines []logLine) string {
	t.Helper()
	known := map[string]string{}
	for _, row := range adviceRow.FindAllStringSubmatch(doctest.ReadSection(t, messagesPage, part), -1) {
		for message := range strings.SplitSeq(row[1], "<br>") {
			known[strings.Trim(message, "`")] = row[2]
		}
	}
	var messages []string
	for _, line := range lines {
		if !line.hasAdvice || known[line.message] != "" {
			messages = append(messages, line.message)
		}
	}
	slices.SortFunc(messages, func(a, b string) int { return strings.Compare(strings.ToLower(a), strings.ToLower(b)) })
	rows, order := map[string]string{}, []string(nil)
	for _, message := range slices.Compact(messages) {
		action := known[message]
		if action == "" || action == "?" {
			t.Errorf("messages.md does not say what to do about %q; log it with a hint, or run make generate and replace the ? in its row", message)
			action = "?"
		}
		if rows[action] == "" {
			order = append(order, action)
		} else {
			rows[action] += "<br>"
		}
		rows[action] += "`" + message + "`"
	}
	table := "| line | what to do |\n|---|---|\n"
	for _, action := range order {
		table += fmt.Sprintf("| %s | %s |\n", rows[action], action)
	}
	return table
}

// loggedMessage returns the level and the constant message of a call that logs a warning or an
// error, and empty strings for any other call. A throttled logger's warn method has the message as
// its second argument, after the kind of warning.
func loggedMessage(call *ast.CallExpr) (level, message string) {
	f, isMethod := call.Fun.(*ast.SelectorExpr)
	if !isMethod {
		return "", ""
	}
	at := 0
	switch f.Sel.Name {
	case "Warn":
		level = "warnings"
	case "Error":
		level = "errors"
	case "warn":
		level, at = "warnings", 1
	default:
		return "", ""
	}
	if len(call.Args) <= at {
		return "", ""
	}
	literal, isLiteral := call.Args[at].(*ast.BasicLit)
	if !isLiteral || literal.Kind != token.STRING || at == 1 && !isStringLiteral(call.Args[0]) {
		return "", ""
	}
	message, err := strconv.Unquote(literal.Value)
	if err != nil {
		return "", ""
	}
	return level, message
}

// hasHint reports whether a call to a logger has the attribute "hint".
func hasHint(call *ast.CallExpr) bool {
	return slices.ContainsFunc(call.Args, func(arg ast.Expr) bool {
		literal, isLiteral := arg.(*ast.BasicLit)
		return isLiteral && literal.Value == `"hint"`
	})
}

// isStringLiteral reports whether an expression is a string literal, or a concatenation that begins
// with one.
func isStringLiteral(e ast.Expr) bool {
	if sum, isSum := e.(*ast.BinaryExpr); isSum {
		e = sum.X
	}
	literal, isLiteral := e.(*ast.BasicLit)
	return isLiteral && literal.Kind == token.STRING
}
