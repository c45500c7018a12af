package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"orthanc-oauth/internal/util/sanitize"
)

// table is what instances said: a line or more for each, and below them what has no
// column. All of it is shown as text.
type table struct {
	out     io.Writer
	lines   *tabwriter.Writer
	columns int
	notes   []string
}

func newTable(out io.Writer, heads ...string) *table {
	t := &table{out: out, lines: tabwriter.NewWriter(out, 0, 0, 2, ' ', 0), columns: len(heads)}
	t.row(heads...)
	return t
}

// row adds a line. What it lacks at its end stays empty.
func (t *table) row(cells ...string) {
	line := make([]string, t.columns)
	for i, cell := range cells {
		line[i] = sanitize.Line(cell)
	}
	fmt.Fprintln(t.lines, strings.Join(line, "\t"))
}

// note adds a line below the table.
func (t *table) note(text string) { t.notes = append(t.notes, sanitize.Line(text)) }

// hears reports whether an instance has answered, and shows it if not.
func (t *table) hears(a asked) bool {
	if a.Error != "" {
		t.row(a.URL, "no answer")
		t.note(a.URL + ": " + a.Error)
	}
	return a.Error == ""
}

// print ends the table. Advice, if there is any, comes last.
func (t *table) print(todo advice) error {
	if len(todo) > 0 {
		t.notes = append(t.notes, "\nWhat to do:\n"+strings.Join(todo, "\n"))
	}
	err := t.lines.Flush()
	if err == nil && len(t.notes) > 0 {
		_, err = fmt.Fprintln(t.out, strings.Join(t.notes, "\n"))
	}
	return err
}

// advice says what to do about each cause, once.
type advice []string

func (a *advice) add(cause, do string) {
	text := sanitize.Line(cause) + ":\n  " + sanitize.Line(do)
	if do != "" && !slices.Contains(*a, text) {
		*a = append(*a, text)
	}
}
