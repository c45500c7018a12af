//go:build chaos

package scale

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// resultTable has a row for each figure and a column for each size.
type resultTable struct {
	unit  string
	sizes []int
	names []string
	cells [][]float64 // one row for each name
}

func (t *resultTable) add(size int, figures []measuredFigure) {
	t.sizes = append(t.sizes, size)
	if t.names == nil {
		t.cells = make([][]float64, len(figures))
		for _, f := range figures {
			t.names = append(t.names, f.name)
		}
	}
	for i, f := range figures {
		t.cells[i] = append(t.cells[i], f.value)
	}
}

// String returns the table in Markdown. The last column is the exponent with which a figure grows
// with the size: 0 is constant, 1 linear and 2 quadratic.
func (t *resultTable) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "| %s |", t.unit)
	for _, n := range t.sizes {
		fmt.Fprintf(&b, " %d |", n)
	}
	b.WriteString(" exponent |\n|---|" + strings.Repeat("---|", len(t.sizes)+1) + "\n")
	for i, name := range t.names {
		fmt.Fprintf(&b, "| %s |", name)
		for _, v := range t.cells[i] {
			fmt.Fprintf(&b, " %s |", formatNumber(v))
		}
		fmt.Fprintf(&b, " %s |\n", t.growthExponent(t.cells[i]))
	}
	return b.String()
}

// formatNumber formats three significant digits, or a whole number from 100 on.
func formatNumber(v float64) string {
	if v >= 100 {
		return strconv.FormatFloat(math.Round(v), 'f', 0, 64)
	}
	return strconv.FormatFloat(v, 'g', 3, 64)
}

// growthExponent returns the least-squares slope of the values against the sizes on a log-log
// scale.
func (t *resultTable) growthExponent(cells []float64) string {
	var n, x, y, xx, xy float64
	for i, v := range cells {
		if v <= 0 {
			return ""
		}
		lx, ly := math.Log(float64(t.sizes[i])), math.Log(v)
		n, x, y, xx, xy = n+1, x+lx, y+ly, xx+lx*lx, xy+lx*ly
	}
	if n < 2 {
		return ""
	}
	return strconv.FormatFloat((n*xy-x*y)/(n*xx-x*x), 'f', 1, 64)
}

// briefRows are the rows on the page. Each shows the largest of the figures whose names end with
// its suffix.
var briefRows = []struct{ name, suffix string }{
	{"Token requests per renewal", "acquisitions a token"},
	{"Token requests for the first token", "cold: token requests"},
	{"Requests that waited for a token, also after a restart", "uses that waited for a token"},
	{"Added wait for the first token (ms)", "cold: last served after the provider's 100 ms, ms"},
	{"Traffic per instance (bytes per second)", "later: sent by a node, bytes/s"},
	{"Memory of Redis (MiB)", "memory of Redis, MiB"},
	{"Connections per instance", "connections of an instance"},
}

// formatBrief returns the table for the page.
func (t *resultTable) formatBrief() string {
	var b strings.Builder
	fmt.Fprintf(&b, "| %s |", t.unit)
	for _, n := range t.sizes {
		fmt.Fprintf(&b, " %d |", n)
	}
	b.WriteString("\n|---|" + strings.Repeat("---|", len(t.sizes)) + "\n")
	for _, line := range briefRows {
		var largest []float64
		for i, name := range t.names {
			if !strings.HasSuffix(name, line.suffix) {
				continue
			}
			if largest == nil {
				largest = slices.Clone(t.cells[i])
			}
			for j, v := range t.cells[i] {
				largest[j] = max(largest[j], v)
			}
		}
		if largest == nil {
			continue
		}
		fmt.Fprintf(&b, "| %s |", line.name)
		for _, v := range largest {
			fmt.Fprintf(&b, " %s |", formatNumber(v))
		}
		b.WriteString("\n")
	}
	return b.String()
}
