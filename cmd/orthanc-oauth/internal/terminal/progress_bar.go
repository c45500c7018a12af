package terminal

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"

	"golang.org/x/term"
)

// maxBarWidth keeps the bar and its numbers close together on a wide terminal.
const maxBarWidth = 40

// ProgressBar shows the progress of long work on one line of a terminal.
type ProgressBar struct {
	terminal *os.File // It is nil if the output is not a terminal.

	mu   sync.Mutex
	line string
	// isFinal says that ShowLast has drawn the line, and only Clear may replace it.
	isFinal bool
}

// NewProgressBar returns a bar that is drawn on out. It draws nothing unless out is a terminal.
func NewProgressBar(out io.Writer) *ProgressBar {
	file, isFile := UnwrapSanitizer(out).(*os.File)
	if !isFile || !term.IsTerminal(int(file.Fd())) {
		return &ProgressBar{}
	}
	enableEscapeSequences(file)
	return &ProgressBar{terminal: file}
}

// Show replaces the bar.
func (b *ProgressBar) Show(activity string, done, total int) {
	b.ShowWithNote(activity, done, total, "")
}

// ShowWithNote is like Show, and adds a note to the numbers.
func (b *ProgressBar) ShowWithNote(activity string, done, total int, note string) {
	if b.terminal == nil {
		return
	}
	width, _, err := term.GetSize(int(b.terminal.Fd()))
	if err != nil || width <= 0 {
		width = 80
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.isFinal {
		b.draw(formatProgress(activity, done, total, note, width-1)) // A full line would wrap.
	}
}

// ShowLast replaces the bar by a short text, and ignores all further progress.
func (b *ProgressBar) ShowLast(text string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.isFinal = true
	b.draw(text)
}

// Clear removes the bar.
func (b *ProgressBar) Clear() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.draw("")
}

func (b *ProgressBar) draw(line string) {
	if b.terminal != nil && line != b.line {
		b.line = line
		fmt.Fprint(b.terminal, "\r", line, clearToLineEnd)
	}
}

// formatProgress returns a line of at most width characters. A narrow line has only the numbers.
func formatProgress(activity string, done, total int, note string, width int) string {
	numbers := fmt.Sprintf("%*d of %d", len(fmt.Sprint(total)), done, total)
	if note != "" {
		numbers += ", " + note
	}
	barWidth := min(maxBarWidth, width-len(activity+" [] "+numbers))
	if barWidth <= 0 {
		return numbers[:min(len(numbers), width)]
	}
	filled := barWidth * min(done, total) / max(total, 1)
	return activity + " [" + strings.Repeat("#", filled) + strings.Repeat("-", barWidth-filled) + "] " + numbers
}
