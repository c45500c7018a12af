package hint

import (
	"regexp"
	"strings"

	"orthanc-oauth/internal/util/sanitize"
)

// Command is a command of this program: its subcommand, server and flags, without quotes. It has no address and no
// login, because only the reader knows how it has reached the instance.
type Command []string

// Name returns the subcommand, such as "verify" or "unsent drop".
func (c Command) Name() string {
	if len(c) > 1 && c[0] == "unsent" && FlagOf(c[1]) == "" {
		return c[0] + " " + c[1]
	}
	return strings.Join(c[:min(1, len(c))], "")
}

// String returns the command line for a POSIX shell.
func (c Command) String() string {
	words := []string{"orthanc-oauth"}
	for _, word := range c {
		if flag := FlagOf(word); flag == "" || flag != word {
			word = flag + sanitize.QuoteForShell(word[len(flag):])
		}
		words = append(words, word)
	}
	return strings.Join(words, " ")
}

var (
	flagPattern = regexp.MustCompile(`^--[a-z-]+(=|$)`)
	// wordPattern and quotingPattern undo sanitize.QuoteForShell.
	wordPattern    = regexp.MustCompile(`(?:'[^']*'|\\'|[^ '])+`)
	quotingPattern = regexp.MustCompile(`'([^']*)'|\\(')`)
)

// FlagOf returns the flag with which a word of a command begins, including an equals sign, or else "". It needs no quotes.
func FlagOf(word string) string { return flagPattern.FindString(word) }

// MarshalText implements encoding.TextMarshaler, because the API documents a command as its command line.
func (c Command) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (c *Command) UnmarshalText(line []byte) error {
	*c = nil
	for _, word := range wordPattern.FindAllString(strings.TrimPrefix(string(line), "orthanc-oauth"), -1) {
		*c = append(*c, quotingPattern.ReplaceAllString(word, "$1$2"))
	}
	return nil
}

// ServerArgument returns the server for a command: its name if there is only one candidate, and otherwise a placeholder.
func ServerArgument(candidates ...string) string {
	if len(candidates) != 1 || candidates[0] == "" || strings.HasPrefix(candidates[0], "-") {
		return "SERVER"
	}
	return candidates[0]
}
