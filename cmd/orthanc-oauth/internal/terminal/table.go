package terminal

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/sanitize"
)

// Table prints aligned rows, followed by notes and advice. In a pipe or a file, it has one line for
// each row and all columns, because scripts depend on that. At a terminal, it fits the width. It
// escapes all text, so that an instance cannot send control sequences to the terminal.
type Table struct {
	out   io.Writer
	grid  Grid
	notes []string
	todo  []string // the advice, each after its cause
}

// NewTable returns a table that is written to out when Print is called.
func NewTable(out io.Writer, headings ...string) *Table {
	return &Table{out: out, grid: Grid{Headings: headings}}
}

// AddRow adds a row. Missing cells at the end stay empty.
func (t *Table) AddRow(cells ...string) { t.grid.AddRow(cells...) }

// SetOptional names the columns that a narrow terminal may leave out, the least important first.
func (t *Table) SetOptional(headings ...string) { t.grid.Optional = headings }

// HideAtTerminal names a column that only scripts need.
func (t *Table) HideAtTerminal(heading string) { t.grid.hidden = append(t.grid.hidden, heading) }

// AddNote adds a line below the table.
func (t *Table) AddNote(text string) { t.notes = append(t.notes, sanitize.Line(text)) }

// AddAdvice adds what to do about a cause on an instance, unless the table has that already. Only the
// output for a pipe shows it.
func (t *Table) AddAdvice(cause string, r hint.Remedy, instance string) {
	if text := sanitize.Line(cause) + ":\n  " + sanitize.Line(Advise(t.out, r, instance)); r.Advice != "" && !slices.Contains(t.todo, text) {
		t.todo = append(t.todo, text)
	}
}

// Print writes the table, then the notes, then any advice.
func (t *Table) Print() error {
	if Width(t.out) > 0 {
		page := NewPage(t.out)
		page.AddGrid(&t.grid)
		for _, note := range t.notes {
			page.AddParagraph(note)
		}
		return page.Print()
	}
	rows := tabwriter.NewWriter(t.out, 0, 0, 2, ' ', 0)
	for _, row := range append([][]string{t.grid.Headings}, t.grid.rows...) {
		fmt.Fprintln(rows, strings.Join(row, "\t"))
	}
	notes := t.notes
	if len(t.todo) > 0 {
		notes = slices.Concat(notes, []string{"\nWhat to do:"}, t.todo)
	}
	err := rows.Flush()
	if err == nil && len(notes) > 0 {
		_, err = fmt.Fprintln(t.out, strings.Join(notes, "\n"))
	}
	return err
}
