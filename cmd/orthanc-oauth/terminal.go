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

// demands checks the arguments of a command that wants exactly those in capitals which
// its Use names.
func demands(cmd *cobra.Command, args []string) error {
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

// terminalOf returns the terminal at which somebody can be asked, or nil.
func terminalOf(cmd *cobra.Command) *os.File {
	if in, ok := cmd.InOrStdin().(*os.File); ok && term.IsTerminal(int(in.Fd())) {
		return in
	}
	return nil
}

// raw returns the stream behind what a command prints to: for a terminal that is told
// where to write, and for lines that are escaped already.
func raw(out io.Writer) io.Writer {
	if w, ok := out.(sanitize.Writer); ok {
		return w.To
	}
	return out
}

// firstLine is what somebody pipes in.
func firstLine(in io.Reader) (string, error) {
	lines := bufio.NewScanner(in)
	lines.Scan()
	return lines.Text(), lines.Err()
}

// screen asks somebody at a terminal.
type screen struct {
	term  *term.Terminal
	leave func() // gives the terminal back
}

// errLeft is Ctrl-C or Ctrl-D at a question.
var errLeft = errors.New("stopped; nothing was written")

// newScreen takes a command's terminal over, until leave is called. A prompt comes when the
// terminal has stopped showing what is typed, for some type as soon as they are asked.
func newScreen(cmd *cobra.Command) (*screen, error) {
	terminal := terminalOf(cmd)
	before, err := term.MakeRaw(int(terminal.Fd()))
	if err != nil {
		return nil, fmt.Errorf("ask at the terminal: %w", err)
	}
	t := term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{terminal, raw(cmd.ErrOrStderr())}, "")
	if width, height, err := term.GetSize(int(terminal.Fd())); err == nil && width > 0 {
		_ = t.SetSize(width, height) // it then wraps at 80 columns
	}
	return &screen{t, func() { _ = term.Restore(int(terminal.Fd()), before) }}, nil // nobody could do more
}

func (s *screen) say(text string) { fmt.Fprintln(s.term, sanitize.Lines(text)) }

// line asks for a line. An empty one is the usual answer.
func (s *screen) line(prompt, usual string) (string, error) {
	s.say(prompt)
	s.term.SetPrompt("> ")
	if usual != "" {
		s.term.SetPrompt("[" + sanitize.Line(usual) + "] ")
	}
	text, err := s.typed(s.term.ReadLine())
	return cmp.Or(strings.TrimSpace(text), usual), err
}

// hidden asks for a secret without showing it. It may be empty where one is there.
func (s *screen) hidden(q setup.Question, file string, isThere bool) (string, error) {
	prompt := admin.Capital(q.Ask) + " (not shown): "
	if isThere {
		prompt = admin.Capital(q.Ask) + " (not shown; Enter keeps the one in " + sanitize.Line(file) + ", another one replaces it): "
	}
	s.say("")
	for {
		text, err := s.typed(s.term.ReadPassword(prompt))
		if err != nil || isThere || strings.TrimSpace(text) != "" {
			return text, err
		}
	}
}

// typed makes of an answer what it means.
func (s *screen) typed(text string, err error) (string, error) {
	switch {
	case errors.Is(err, io.EOF):
		s.say("")
		return "", errLeft
	case err != nil && !errors.Is(err, term.ErrPasteIndicator):
		return "", fmt.Errorf("read the answer: %w", err)
	}
	return text, nil
}
