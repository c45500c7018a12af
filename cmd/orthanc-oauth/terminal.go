package main

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/setup"
	"orthanc-oauth/internal/util/sanitize"
)

// requireArgsFromUsage checks the arguments of a command that wants exactly those in capitals which
// its Use names.
func requireArgsFromUsage(cmd *cobra.Command, args []string) error {
	uses, several := strings.CutSuffix(cmd.Use, "...")
	wanted := strings.Fields(uses)[1:]
	switch {
	case len(args) < len(wanted):
		return fmt.Errorf("%s is missing", wanted[len(args)])
	case len(args) > len(wanted) && !several:
		return fmt.Errorf("%q is one argument too many", args[len(wanted)])
	}
	return nil
}

// inputTerminal returns the terminal at which somebody can be asked, or nil.
func inputTerminal(cmd *cobra.Command) *os.File {
	if in, ok := cmd.InOrStdin().(*os.File); ok && term.IsTerminal(int(in.Fd())) {
		return in
	}
	return nil
}

// unwrapSanitizer returns the stream behind what a command prints to: for a terminal that is told
// where to write, and for lines that are escaped already.
func unwrapSanitizer(out io.Writer) io.Writer {
	if w, ok := out.(sanitize.Writer); ok {
		return w.To
	}
	return out
}

// readFirstLine is what somebody pipes in.
func readFirstLine(in io.Reader) (string, error) {
	lines := bufio.NewScanner(in)
	lines.Scan()
	return lines.Text(), lines.Err()
}

// terminalPrompter asks somebody at a terminal.
type terminalPrompter struct {
	term    *term.Terminal
	restore func() // gives the terminal back
}

// errPromptAborted is Ctrl-C or Ctrl-D at a question.
var errPromptAborted = errors.New("stopped; nothing was written")

// newTerminalPrompter takes a command's terminal over, until leave is called. A prompt comes when the
// terminal has stopped showing what is typed, for some type as soon as they are asked.
func newTerminalPrompter(cmd *cobra.Command) (*terminalPrompter, error) {
	terminal := inputTerminal(cmd)
	before, err := term.MakeRaw(int(terminal.Fd()))
	if err != nil {
		return nil, fmt.Errorf("ask at the terminal: %w", err)
	}
	t := term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{terminal, unwrapSanitizer(cmd.ErrOrStderr())}, "")
	if width, height, err := term.GetSize(int(terminal.Fd())); err == nil && width > 0 {
		_ = t.SetSize(width, height) // it then wraps at 80 columns
	}
	return &terminalPrompter{t, func() { _ = term.Restore(int(terminal.Fd()), before) }}, nil // nobody could do more
}

func (s *terminalPrompter) printLine(text string) { fmt.Fprintln(s.term, sanitize.Lines(text)) }

// promptLine asks for a line. An empty one is the usual answer.
func (s *terminalPrompter) promptLine(prompt, defaultAnswer string) (string, error) {
	s.printLine(prompt)
	s.term.SetPrompt("> ")
	if defaultAnswer != "" {
		s.term.SetPrompt("[" + sanitize.Line(defaultAnswer) + "] ")
	}
	text, err := s.checkInput(s.term.ReadLine())
	return cmp.Or(strings.TrimSpace(text), defaultAnswer), err
}

// promptSecret asks for a secret without showing it. It may be empty where one is there.
func (s *terminalPrompter) promptSecret(q setup.Question, file string, fileExists bool) (string, error) {
	prompt := admin.Capital(q.Prompt) + " (not shown): "
	if fileExists {
		prompt = admin.Capital(q.Prompt) + " (not shown; Enter keeps the one in " + sanitize.Line(file) + ", another one replaces it): "
	}
	s.printLine("")
	for {
		text, err := s.checkInput(s.term.ReadPassword(prompt))
		if err != nil || fileExists || strings.TrimSpace(text) != "" {
			return text, err
		}
	}
}

// checkInput makes of an answer what it means.
func (s *terminalPrompter) checkInput(text string, err error) (string, error) {
	switch {
	case errors.Is(err, io.EOF):
		s.printLine("")
		return "", errPromptAborted
	case err != nil && !errors.Is(err, term.ErrPasteIndicator):
		return "", fmt.Errorf("read the answer: %w", err)
	}
	return text, nil
}
