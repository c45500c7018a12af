package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"orthanc-oauth/internal/testkit/testenv"
)

// An operator copies the commands that messages, the web page and alerts print. The test in this file
// finds them in the sources, and gives them to the program's own parser.

// unknownValue stands for a part of a message that is known only at run time.
const unknownValue = "VALUE"

func TestPrintedCommands_AreUnderstood(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	found := map[string]int{} // by the file's extension
	must(t, filepath.WalkDir("../..", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && notShipped.MatchString(entry.Name()):
			return fs.SkipDir
		case !entry.Type().IsRegular() || strings.Contains(entry.Name(), "_test."):
			return nil
		}
		for _, text := range printedTexts(t, path) {
			for _, args := range findCommands(text) {
				found[filepath.Ext(path)]++
				if strings.Contains(entry.Name(), "windows") && args[0] == "check" {
					args = append(args, "--sidecar") // This is the default there.
				}
				if err := parseCommandLine(args); err != nil {
					t.Errorf("%s prints \"orthanc-oauth %s\": %v", path, strings.Join(args, " "), err)
				}
			}
		}
		return nil
	}))
	for _, extension := range []string{".go", ".js", ".yaml", ".json", ".lua"} {
		if found[extension] == 0 {
			t.Errorf("no %s file prints a command; the test no longer checks them", extension)
		}
	}
}

func TestPrintedCommands_MistakesAreFound(t *testing.T) {
	t.Parallel()
	for text, isValid := range map[string]bool{
		"run orthanc-oauth verify SERVER --since 7d to find them":  true,
		"orthanc-oauth is stopping; see orthanc-oauth unsent.":     true,
		"run orthanc-oauth unsent resend --study STUDY":            true,
		"run orthanc-oauth verify to find them":                    false,
		"run orthanc-oauth verify. SERVER is the name":             false,
		"run: orthanc-oauth verfy SERVER":                          false,
		"see orthanc-oauth unsent --lost, then fix it":             false,
		`with "orthanc-oauth status --user NAME"`:                  false,
		"Examples:\n  orthanc-oauth keygen gossip.key # a comment": false,
	} {
		commands := findCommands(text)
		if len(commands) != 1 || (parseCommandLine(commands[0]) == nil) != isValid {
			t.Errorf("%q: found %q; want one command whose validity is %t", text, commands, isValid)
		}
	}
}

var (
	// notShipped matches the folders that have no text for operators.
	notShipped = regexp.MustCompile(`^(\.[a-z].*|build|dist|chaos|test|testdata|testkit|orthanc-oauth-lab)$`)
	// insertedValue matches a value in a string of JavaScript or Lua, or in a template.
	insertedValue = regexp.MustCompile(`' (\+|\.\.) [^'\n]*('|$)|\$\{[^}]*\}|\{\{.*?\}\}`)
	formatVerb    = regexp.MustCompile(`%(\[\d\])?[a-z]`)
	commentLine   = regexp.MustCompile(`^\s*(//|#|--)`)
)

// printedTexts returns the texts of a source file that may reach an operator.
func printedTexts(t *testing.T, path string) (texts []string) {
	t.Helper()
	switch filepath.Ext(path) {
	case ".go":
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		must(t, err)
		ast.Inspect(file, func(node ast.Node) bool {
			if text := textOf(node); text != unknownValue {
				texts = append(texts, formatVerb.ReplaceAllString(text, unknownValue))
				texts = append(texts, textsInOperands(node)...)
				return false
			}
			return true
		})
	case ".js", ".html", ".yaml", ".json", ".lua", ".txt":
		content, err := os.ReadFile(path)
		must(t, err)
		for line := range strings.SplitSeq(string(content), "\n") {
			if !commentLine.MatchString(line) {
				texts = append(texts, insertedValue.ReplaceAllString(strings.TrimSpace(line), unknownValue))
			}
		}
	}
	return texts
}

// textOf returns the value of a string literal, of a concatenation, of a hint.Command, or of a call of
// terminal.CommandLine. For anything else, it returns unknownValue.
func textOf(node ast.Node) string {
	switch n := node.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(n.Value); err == nil {
			return text
		}
	case *ast.BinaryExpr:
		if n.Op == token.ADD {
			return textOf(n.X) + textOf(n.Y)
		}
	case *ast.CallExpr:
		if f, isSelector := n.Fun.(*ast.SelectorExpr); isSelector && f.Sel.Name == "CommandLine" && !n.Ellipsis.IsValid() {
			return strings.TrimSpace(commandOf(n.Args)) // A sentence may follow.
		}
	case *ast.CompositeLit:
		if n.Type == nil {
			break
		}
		if types.ExprString(n.Type) == "hint.Command" {
			return commandOf(n.Elts)
		}
		if types.ExprString(n.Type) == "[]hint.Command" {
			text := ""
			for _, element := range n.Elts {
				if words, isLiteral := element.(*ast.CompositeLit); isLiteral {
					text += commandOf(words.Elts) + "\n"
				}
			}
			return text
		}
	}
	return unknownValue
}

// commandOf returns a command line in the form of an example, all of whose words are checked.
func commandOf(words []ast.Expr) string {
	text := "  orthanc-oauth"
	for _, word := range words {
		text += " " + textOf(word)
	}
	return text
}

// textsInOperands returns the texts in those operands of a concatenation that textOf cannot evaluate,
// such as calls of fmt.Sprintf.
func textsInOperands(node ast.Node) (texts []string) {
	if sum, isSum := node.(*ast.BinaryExpr); isSum && sum.Op == token.ADD {
		return append(textsInOperands(sum.X), textsInOperands(sum.Y)...)
	}
	if textOf(node) != unknownValue {
		return nil
	}
	for inner := range ast.Preorder(node) {
		if _, isComposite := inner.(*ast.CompositeLit); isComposite {
			texts = append(texts, textOf(inner))
		}
		if literal, isLiteral := inner.(*ast.BasicLit); isLiteral {
			texts = append(texts, formatVerb.ReplaceAllString(textOf(literal), unknownValue))
		}
	}
	return texts
}

var (
	// programMention matches the program's name and the first word after it. Its groups are what makes
	// this an instruction, the indentation of an example, and that word.
	programMention = regexp.MustCompile(`(?m)(?:(\b(?:[Rr]un|[Ss]ee):? "?)|(^ +))?\borthanc-oauth\s+([a-z][a-z-]*)`)
	endOfExample   = regexp.MustCompile(`\n| [#<>|&]|\)`)
	endOfClause    = regexp.MustCompile("[,.:;]([\\s\"'`]|$)|[\"'`)\\\\<]|\\s[(&|>]|\n\n")
	// argumentInProse matches a placeholder, a path, a URL or the server of the manual's examples.
	argumentInProse = regexp.MustCompile(`^([A-Z]{2,}.*|.*/.*|archive)$`)
)

// findCommands returns the arguments of each command in a text.
func findCommands(text string) (commands [][]string) {
	if !strings.Contains(text, "orthanc-oauth") { // Most texts end here, which saves building the commands.
		return nil
	}
	root, _ := newRootCommand()
	root.InitDefaultCompletionCmd()
	for _, at := range programMention.FindAllStringSubmatchIndex(text, -1) {
		isInstruction := at[2] >= 0
		isExample := at[4] >= 0
		rest := strings.ReplaceAll(text[at[6]:], "\\\n", "")
		switch {
		case subcommand(root, text[at[6]:at[7]]) == nil && !isInstruction: // The sentence is about the product.
		case isExample:
			commands = append(commands, strings.Fields(endOfExample.Split(strings.ReplaceAll(rest, `"`, ""), 2)[0]))
		default:
			clause := endOfClause.Split(rest, 2)[0]
			commands = append(commands, cutAtProse(root, strings.Fields(clause)))
		}
	}
	return commands
}

func subcommand(parent *cobra.Command, name string) *cobra.Command {
	if i := slices.IndexFunc(parent.Commands(), func(cmd *cobra.Command) bool { return cmd.Name() == name }); i >= 0 {
		return parent.Commands()[i]
	}
	return nil
}

// cutAtProse returns the words up to the first one that continues the sentence instead of the command.
func cutAtProse(cmd *cobra.Command, words []string) []string {
	for i := 0; i < len(words); i++ {
		name, isFlag := strings.CutPrefix(words[i], "--")
		switch flag := cmd.Flag(name); {
		case subcommand(cmd, words[i]) != nil:
			cmd = subcommand(cmd, words[i])
		case isFlag && flag != nil && flag.NoOptDefVal == "":
			i++ // The next word is the flag's value.
		case i > 0 && !isFlag && !argumentInProse.MatchString(words[i]):
			return words[:i]
		}
	}
	return words
}

// exampleValues replace a placeholder after those flags that accept only certain values.
var exampleValues = map[string]string{"--state": "held", "--since": "7d", "--timeout": "30s"}

// parseCommandLine returns the usage error of a command line, without running the command.
func parseCommandLine(args []string) error {
	args = slices.Clone(args)
	for i := 1; i < len(args); i++ {
		if value := exampleValues[args[i-1]]; value != "" && argumentInProse.MatchString(args[i]) {
			args[i] = value
		}
	}
	if i := slices.Index(args, "--from"); i >= 0 { // The file of an example does not exist.
		args = slices.Replace(args, i, min(i+2, len(args)), "--all")
		if i := slices.Index(args, "--column"); i >= 0 {
			args = slices.Delete(args, i, min(i+2, len(args)))
		}
	}
	root, _ := newRootCommand()
	root.SetOut(io.Discard)
	root.SetErr(io.Discard)
	root.SetArgs(args)
	if cmd, _, err := root.Find(args); err == nil {
		cmd.RunE = func(*cobra.Command, []string) error { return nil }
	}
	return root.Execute()
}
