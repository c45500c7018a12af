package terminal

import (
	"cmp"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/oscmd"
	"orthanc-oauth/internal/util/sanitize"
)

// ShellArg formats text as one argument of a command that users copy into this system's shell, with
// quotes if it needs them. Text that cannot be copied safely, such as control characters, is
// replaced by placeholder in capitals.
func ShellArg(text, placeholder string) string {
	if runtime.GOOS == "windows" {
		return windowsShellArg(text, placeholder)
	}
	return posixShellArg(text, placeholder)
}

func posixShellArg(text, placeholder string) string {
	isUnsafe := func(r rune) bool { return !unicode.IsGraphic(r) && !unicode.Is(unicode.Join_Control, r) }
	switch {
	case sanitize.Line(text) == text:
		return sanitize.QuoteForShell(text)
	case strings.ContainsFunc(text, isUnsafe) || !utf8.ValidString(text):
		return strings.ToUpper(placeholder)
	}
	var escaped strings.Builder // The output would escape a wide space or a joiner in a form that no shell reads.
	for _, r := range text {
		if unicode.IsPrint(r) && r != '\'' && r != '\\' {
			escaped.WriteRune(r)
			continue
		}
		for _, b := range []byte(string(r)) {
			fmt.Fprintf(&escaped, `\%03o`, b)
		}
	}
	return "$'" + escaped.String() + "'"
}

var (
	// windowsPlainWord matches an argument that neither PowerShell nor cmd.exe changes.
	windowsPlainWord = regexp.MustCompile(`^[A-Za-z0-9._/\\][A-Za-z0-9._:/\\@=+-]*$`)
	// windowsUnquotable matches what one of the two shells interprets even between double quotes:
	// quotation marks, PowerShell's $ and backtick, and a %VARIABLE% of cmd.exe.
	windowsUnquotable = regexp.MustCompile("[\"“”„$`]|%[A-Za-z_][^%]*%")
)

// windowsShellArg formats text so that both PowerShell and cmd.exe pass it on unchanged. Double
// quotes are the only quoting that they have in common.
func windowsShellArg(text, placeholder string) string {
	switch {
	case windowsPlainWord.MatchString(text):
		return text
	case text == "" || sanitize.Line(text) != text || windowsUnquotable.MatchString(text) || strings.HasSuffix(text, `\`): // a final backslash would escape the quote
		return strings.ToUpper(placeholder)
	}
	return `"` + text + `"`
}

// ShellArgs formats file names as arguments of a command that users copy.
func ShellArgs(files ...string) string {
	words := make([]string, len(files))
	for i, file := range files {
		words[i] = ShellArg(file, "file")
	}
	return strings.Join(words, " ")
}

// CommandLine returns a command that runs this program with the given arguments, which must already
// be quoted. Empty arguments are left out.
func CommandLine(args ...string) string {
	words := append([]string{oscmd.ProgramName()}, args...)
	return strings.Join(slices.DeleteFunc(words, func(word string) bool { return word == "" }), " ")
}

// QuoteCommand is like CommandLine for arguments without quotes. The placeholder of a value is the name of its flag.
func QuoteCommand(command hint.Command) string {
	words := make([]string, len(command))
	placeholder := "server"
	for i, word := range command {
		flag := hint.FlagOf(word)
		placeholder = cmp.Or(strings.Trim(flag, "-="), placeholder)
		words[i] = flag
		if flag == "" || flag != word {
			words[i] += ShellArg(word[len(flag):], placeholder)
		}
	}
	return CommandLine(words...)
}
