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
func (p *progressPrinter) beginStep(title string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.number++
	p.title = title
	if p.asJSON {
		p.writeJSON(progressEvent{})
		return
	}
	_, _ = fmt.Fprintf(p.out, "\n%d. %s\n", p.number, title)
}

// printf prints one line of progress. who names the process that the line is about, and may be
// empty.
func (p *progressPrinter) printf(who, format string, args ...any) {
	p.printEvent(progressEvent{Who: who, Text: fmt.Sprintf(format, args...)})
}

// printText prints text as it is. It is not for the JSON output.
func (p *progressPrinter) printText(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, _ = io.WriteString(p.out, text)
}

// printEvent is like printf, for an event that may also carry data for the JSON output.
func (p *progressPrinter) printEvent(e progressEvent) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.asJSON {
		p.writeJSON(e)
		return
	}
	if e.Data != nil { // a table is printed without the time and name columns
		_, _ = fmt.Fprintf(p.out, "\n%s\n", e.Text)
		return
	}
	_, _ = fmt.Fprintf(p.out, "  %5.2f s  %-10s %s\n", p.elapsedSeconds(), displayName(e.Who), e.Text)
}

// displayName returns the name of a process in the text output. The JSON output uses the short
// identifiers, which scripts may depend on.
func displayName(who string) string {
	switch who {
	case "idp":
		return "provider"
	case "remote":
		return "archive"
	}
	return who
}

// writeJSON writes one event. The caller must hold mu. Write errors are ignored, because a reader
// that has gone away is no reason to abort the demo.
func (p *progressPrinter) writeJSON(e progressEvent) {
	e.Seconds, e.Step, e.Title = p.elapsedSeconds(), p.number, p.title
	_ = json.NewEncoder(p.out).Encode(e)
}

func (p *progressPrinter) elapsedSeconds() float64 {
	return float64(time.Since(p.started).Milliseconds()) / 1000
}
