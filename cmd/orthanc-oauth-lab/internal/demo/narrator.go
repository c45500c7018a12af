package demo

import (
	"encoding/json"
	"fmt"
	"io"
	"sync"
	"time"
)

// progressPrinter writes what happens, when it happens.
type progressPrinter struct {
	out     io.Writer
	asJSON  bool
	started time.Time

	mu     sync.Mutex
	number int
	title  string
}

// progressEvent is one line with --json.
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

// beginStep begins the next step of the story.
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

// printf tells one thing that has happened to somebody.
func (n *progressPrinter) printf(who, format string, args ...any) {
	n.printEvent(progressEvent{Who: who, Text: fmt.Sprintf(format, args...)})
}

// printEvent is say with data for a program beside the text.
func (n *progressPrinter) printEvent(e progressEvent) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.asJSON {
		n.writeJSON(e)
		return
	}
	if e.Data != nil { // a table needs its lines to itself
		_, _ = fmt.Fprintf(n.out, "\n%s\n", e.Text)
		return
	}
	_, _ = fmt.Fprintf(n.out, "  %5.2f s  %-10s %s\n", n.elapsedSeconds(), e.Who, e.Text)
}

// writeJSON writes one event; the lock is held. Who reads the story may be gone,
// which is no reason to stop it half-way.
func (n *progressPrinter) writeJSON(e progressEvent) {
	e.Seconds, e.Step, e.Title = n.elapsedSeconds(), n.number, n.title
	_ = json.NewEncoder(n.out).Encode(e)
}

func (n *progressPrinter) elapsedSeconds() float64 {
	return float64(time.Since(n.started).Milliseconds()) / 1000
}
