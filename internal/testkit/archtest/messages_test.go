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

	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/testkit/doctest"
)

const messagesPage = "../../../docs/operations/messages.md"

// advised is a row of a table: messages, and what an operator does about each.
var advised = regexp.MustCompile("(?m)^\\| (`.*`) \\| (.+) \\|$")

// TestDocs_WarningsAndErrorsAreThoseOfTheCode has a place for each line that the product
// logs as a warning or an error. What to do is written on the page and kept there.
func TestDocs_WarningsAndErrorsAreThoseOfTheCode(t *testing.T) {
	logged := map[string][]string{}
	for _, s := range parse(t, token.NewFileSet()) {
		if matchesAny(lab, s.pkg) {
			continue
		}
		for node := range ast.Preorder(s.file) {
			if call, isCall := node.(*ast.CallExpr); isCall {
				if level, message := warning(call); message != "" {
					logged[level] = append(logged[level], message)
				}
			}
		}
	}
	for _, level := range []string{"errors", "warnings"} {
		if len(logged[level]) < 10 {
			t.Fatalf("%d %s found; the test has gone blind", len(logged[level]), level)
		}
		doctest.Hold(t, messagesPage, level, advice(t, level, logged[level]))
	}
}

// advice returns the table of some messages. Those with the same advice share a row.
func advice(t *testing.T, part string, messages []string) string {
	t.Helper()
	known := map[string]string{}
	for _, row := range advised.FindAllStringSubmatch(doctest.Part(t, messagesPage, part), -1) {
		for message := range strings.SplitSeq(row[1], "<br>") {
			known[strings.Trim(message, "`")] = row[2]
		}
	}
	slices.SortFunc(messages, func(a, b string) int { return strings.Compare(strings.ToLower(a), strings.ToLower(b)) })
	rows, order := map[string]string{}, []string(nil)
	for _, message := range slices.Compact(messages) {
		do := known[message]
		if do == "" {
			t.Errorf("messages.md does not say what to do about %q", message)
			do = "?"
		}
		if rows[do] == "" {
			order = append(order, do)
		} else {
			rows[do] += "<br>"
		}
		rows[do] += "`" + message + "`"
	}
	table := "| line | what to do |\n|---|---|\n"
	for _, do := range order {
		table += fmt.Sprintf("| %s | %s |\n", rows[do], do)
	}
	return table
}

// warning returns the level and the constant message of a call that logs a warning or an
// error, and none of any other call. A throttle has the kind of warning before the message.
func warning(call *ast.CallExpr) (level, message string) {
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
	if !isLiteral || literal.Kind != token.STRING || at == 1 && !isText(call.Args[0]) {
		return "", ""
	}
	message, err := strconv.Unquote(literal.Value)
	if err != nil {
		return "", ""
	}
	return level, message
}

// isText reports whether an expression is a literal text, or a sum that begins with one.
func isText(e ast.Expr) bool {
	if sum, isSum := e.(*ast.BinaryExpr); isSum {
		e = sum.X
	}
	literal, isLiteral := e.(*ast.BasicLit)
	return isLiteral && literal.Kind == token.STRING
}

func TestDocs_ReasonsOfRedisAreThoseOfTheCode(t *testing.T) {
	var table strings.Builder
	table.WriteString("| reason | what to do |\n|---|---|\n")
	for _, reason := range redis.Reasons() {
		fmt.Fprintf(&table, "| `%s` | %s |\n", reason, redis.Hint(reason))
	}
	doctest.Hold(t, messagesPage, "redis", table.String())
}
