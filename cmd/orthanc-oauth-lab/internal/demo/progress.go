package demo

import (
	"encoding/json"
	"fmt"
	"io"
	"sync"
	"time"
)

// progressPrinter prints the demo's progress as it happens, as text or as JSON.
type progressPrinter struct {
	out     io.Writer
	asJSON  bool
	started time.Time

	mu     sync.Mutex
	number int
	title  string
}

// progressEvent is one line of output with --json.
type progressEvent struct {
	Seconds float64 `json:"seconds"`
	Step    int     `json:"step"`
	Title   string  `json:"title,omitempty"`
	Who     string  `json:"who,omitempty"`
	Text    string  `json:"text,omitempty"`
	Data    any     `json:"data,omitempty"`
}

func newProgressPrinter(out io.Writer, asJSON bool) *progressPrinter {
	return &progressPrinter{out: out, asJSON: asJSON, started: time.Now()}
}

// beginStep prints the heading of the next step.
func (n *progressPrinter) beginStep(title string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.number++
	n.title = title
	if n.asJSON {
		n.writeJSON(progressEvent{})
		return
	}
	_, _ = fmt.Fprintf(n.out, "\n%d. %s\n", n.number, title)
}

// printf prints one line of progress. who names the process that the line is about, and may be
// empty.
func (n *progressPrinter) printf(who, format string, args ...any) {
	n.printEvent(progressEvent{Who: who, Text: fmt.Sprintf(format, args...)})
}

// printEvent is like printf, for an event that may also carry data for the JSON output.
func (n *progressPrinter) printEvent(e progressEvent) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.asJSON {
		n.writeJSON(e)
		return
	}
	if e.Data != nil { // a table is printed without the time and name columns
		_, _ = fmt.Fprintf(n.out, "\n%s\n", e.Text)
		return
	}
	_, _ = fmt.Fprintf(n.out, "  %5.2f s  %-10s %s\n", n.elapsedSeconds(), e.Who, e.Text)
}

// writeJSON writes one event. The caller must hold mu. Write errors are ignored, because a reader
// that has gone away is no reason to abort the demo.
func (n *progressPrinter) writeJSON(e progressEvent) {
	e.Seconds, e.Step, e.Title = n.elapsedSeconds(), n.number, n.title
	_ = json.NewEncoder(n.out).Encode(e)
}

func (n *progressPrinter) elapsedSeconds() float64 {
	return float64(time.Since(n.started).Milliseconds()) / 1000
}
