package report

import (
	"fmt"
	"strings"
)

// Table returns the figures of one run for a terminal, with the rows of the table in the manual.
func (r Run) Table() string {
	var out strings.Builder
	writeRow := func(name, cell string) {
		fmt.Fprintf(&out, "%-48s %8s\n", strings.Trim(name, "*"), strings.Trim(cell, "*"))
	}
	writeRow("Backend", r.Backend)
	for _, row := range tableRows {
		writeRow(row.name, row.cell(r))
	}
	return out.String()
}
