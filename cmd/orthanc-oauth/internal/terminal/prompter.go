package terminal

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"orthanc-oauth/internal/util/sanitize"
)

// Prompter prompts a user at a terminal.
type Prompter struct {
	term    *term.Terminal
	width   int    // Prompts wrap at this column, or not at all if it is 0.
	Restore func() // restores the terminal's previous mode
}

// errPromptAborted is returned if the user presses Ctrl-C or Ctrl-D at a prompt.
var errPromptAborted = errors.New("cancelled; nothing was written")

// NewPrompter puts the command's terminal into raw mode until restore is called. This turns
// off the echo before the first prompt appears, so even a secret that is typed early stays hidden.
func NewPrompter(cmd *cobra.Command) (*Prompter, error) {
	terminal := InputTerminal(cmd)
	before, err := term.MakeRaw(int(terminal.Fd()))
	if err != nil {
		return nil, fmt.Errorf("cannot ask questions at this terminal: %w; pass all values as flags, and the secret on standard input", err)
	}
	enableEscapeSequences(UnwrapSanitizer(cmd.ErrOrStderr()))
	t := term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{terminal, UnwrapSanitizer(cmd.ErrOrStderr())}, "")
	if width, height, err := term.GetSize(int(terminal.Fd())); err == nil && width > 0 {
		_ = t.SetSize(width, height) // on error, lines wrap at 80 columns
	}
	restore := func() { _ = term.Restore(int(terminal.Fd()), before) } // a failed restore cannot be handled
	return &Prompter{term: t, width: Width(cmd.ErrOrStderr()), Restore: restore}, nil
}

// PrintLine shows text between two prompts. It wraps each line between words.
func (p *Prompter) PrintLine(text string) {
	for line := range strings.SplitSeq(sanitize.Lines(text), "\n") {
		fmt.Fprintln(p.term, Reflow(line, p.width))
	}
}

// Output returns a writer for text between two prompts. Unlike PrintLine, it wraps nothing by itself,
// so a command stays on one line and can be copied.
func (p *Prompter) Output() io.Writer {
	return sanitize.Writer{To: Screen{Writer: p.term, Width: p.width}}
}

// PromptLine prompts for a line. Empty input selects defaultAnswer.
func (p *Prompter) PromptLine(prompt, defaultAnswer string) (string, error) {
	p.PrintLine(prompt)
	p.term.SetPrompt("> ")
	if defaultAnswer != "" {
		p.term.SetPrompt("[" + sanitize.Line(defaultAnswer) + "] ")
	}
	text, err := p.translateReadError(p.term.ReadLine())
	return cmp.Or(strings.TrimSpace(text), defaultAnswer), err
}

// PromptHidden prompts for a line without echoing it.
func (p *Prompter) PromptHidden(prompt string) (string, error) {
	lines := hangText("", strings.TrimSpace(prompt), max(p.width-2, 0)) // A space and the cursor follow the last line.
	last := len(lines) - 1
	for _, line := range lines[:last] {
		fmt.Fprintln(p.term, line)
	}
	return p.translateReadError(p.term.ReadPassword(lines[last] + " "))
}

// translateReadError passes on the result of a terminal read. It converts EOF to errPromptAborted,
// and drops the error that only signals pasted text.
func (p *Prompter) translateReadError(text string, err error) (string, error) {
	switch {
	case errors.Is(err, io.EOF):
		p.PrintLine("")
		return "", errPromptAborted
	case err != nil && !errors.Is(err, term.ErrPasteIndicator):
		return "", fmt.Errorf("cannot read the answer: %w", err)
	}
	return text, nil
}
