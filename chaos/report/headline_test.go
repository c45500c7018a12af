package report

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/doctest"
)

const (
	figuresPath = "../../docs/" + Page
	readmePath  = "../../README.md"
)

func TestFaultTable_ShowsEveryFailureOfTheStoredReport(t *testing.T) {
	path := filepath.Join(ContributorFolder(filepath.Dir(figuresPath)), Page)
	begin, end := markers("make chaos")
	before, _, after, found := cutBetween(readPage(t, path), begin, end)
	if !found {
		t.Fatalf("%s has no table of the faults", path)
	}
	page := before + begin + loadStoredReport(t).renderMarkdown() + end + after
	doctest.CheckFile(t, path, page)

	faults := findTable(t, page, "make chaos")
	withVerdict := 0.0
	for _, row := range faults.rows {
		if strings.HasPrefix(row[0], "…") {
			withVerdict += faults.total(row[0])
		}
	}
	if failed := faults.total(rowFailed); withVerdict != failed {
		t.Errorf("the rows of the verdicts have %.0f of %.0f failures", withVerdict, failed)
	}
}

// The page begins with a table that is calculated from the generated tables, and the README repeats
// some figures of those tables.
func TestHeadline_AgreesWithTheTables(t *testing.T) {
	page := readPage(t, figuresPath)
	gossip := findTable(t, page, "suite scale, gossip")
	backends := findTable(t, page, backendsPart)
	idle := findTable(t, page, "suite bench, idle")
	orthanc := findTable(t, page, "suite bench, orthanc")
	queries := findTable(t, page, "suite bench, queries")
	transfers := findTable(t, page, "suite bench, transfers")

	fleetSizes := formatRange("%.0f", gossip.numbers("Instances in a gossip fleet, with one token"))
	tokenRequests := formatRange("%g", gossip.numbers("Token requests per renewal"))
	addedMemory := idle.numbers("Orthanc with the plugin", "Memory (MiB)")[0] - idle.numbers("Orthanc without the plugin", "Memory (MiB)")[0]
	const rate, throughput = "Requests per second", "Throughput (MB/s)"
	const nginx, bareProxy = "nginx, 128 KiB buffers", "`httputil.ReverseProxy`"

	headline := "| Headline figure | Result |\n|---|---|\n"
	addRow := func(name, anchor, result string) {
		headline += fmt.Sprintf("| [%s](#%s) | %s |\n", name, anchor, result)
	}
	addRow("Queries per second through Orthanc, to an https archive on the same machine", "query-an-archive-through-orthanc",
		fmt.Sprintf("at least %.1f times as many as without the plugin, because it reuses connections",
			math.Floor(10*slices.Min(orthanc.ratios(rate, "Orthanc without the plugin")))/10))
	addRow("Throughput of a sidecar for large studies, within one machine", "transfer-large-studies-through-a-proxy",
		formatRange("%.2f", transfers.ratios(throughput, nginx))+" times that of nginx with large buffers")
	addRow("Small queries per second through a sidecar, with 8 and 64 connections", "send-small-queries-through-a-proxy",
		formatRange("%.2f", queries.ratios(rate, nginx))+" times as many as nginx, and "+
			formatRange("%.2f", queries.ratios(rate, bareProxy))+" times as many as Go's own proxy, which checks nothing")
	doctest.CheckSection(t, figuresPath, "headline", headline)

	readme := summarizeBackends(backends) +
		fmt.Sprintf("\nWith %s simulated instances and no faults, a renewal costs **%s token request**. ", fleetSizes, tokenRequests) +
		fmt.Sprintf("The plugin adds about %.0f MiB to an idle Orthanc.\n", addedMemory)
	doctest.CheckSection(t, readmePath, "figures", readme)
}

func loadStoredReport(t *testing.T) Report {
	t.Helper()
	stored, err := Load(filepath.Dir(figuresPath))
	if err != nil {
		t.Fatal(err)
	}
	return stored
}

func readPage(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// pageTable holds the cells of the tables in a generated part of the page, starting with the
// headings.
type pageTable struct {
	t    *testing.T
	text string
	rows [][]string
}

func findTable(t *testing.T, page, part string) pageTable {
	t.Helper()
	begin, end := markers(part)
	_, section, _, found := cutBetween(page, begin, end)
	if !found {
		t.Fatalf("%s has no part %q", Page, part)
	}
	table := pageTable{t: t, text: section}
	for line := range strings.Lines(strings.ReplaceAll(section, "**", "")) {
		if cells := strings.Split(line, "|"); len(cells) > 2 {
			for i, cell := range cells {
				cells[i] = strings.TrimSpace(cell)
			}
			table.rows = append(table.rows, cells[1:len(cells)-1])
		}
	}
	return table
}

// cells returns the other cells of the first row that begins with the given labels.
func (p pageTable) cells(labels ...string) []string {
	p.t.Helper()
	i := slices.IndexFunc(p.rows, func(row []string) bool { return slices.Equal(row[:len(labels)], labels) })
	if i < 0 {
		p.t.Fatalf("%s has no row %q", Page, labels)
	}
	return p.rows[i][len(labels):]
}

// numbers returns the numbers in the first row that begins with the given labels.
func (p pageTable) numbers(labels ...string) (values []float64) {
	p.t.Helper()
	for _, cell := range p.cells(labels...) {
		if cell != "" {
			values = append(values, p.parseNumber(cell))
		}
	}
	return values
}

// ratios divides the product's figure by that of another candidate, in each row of a measure. A row
// of a benchmark has the workload, the measure, and then the product's figure.
func (p pageTable) ratios(measure, candidate string) (values []float64) {
	p.t.Helper()
	column := slices.Index(p.rows[0], candidate)
	for _, row := range p.rows {
		if row[1] == measure && column >= 0 {
			values = append(values, p.parseNumber(row[2])/p.parseNumber(row[column]))
		}
	}
	if values == nil {
		p.t.Fatalf("%s has no %q for %s", Page, measure, candidate)
	}
	return values
}

func (p pageTable) parseNumber(cell string) float64 {
	p.t.Helper()
	value, err := strconv.ParseFloat(strings.ReplaceAll(cell, ",", ""), 64)
	if err != nil {
		p.t.Fatal(err)
	}
	return value
}

// total returns the sum of the numbers in a row.
func (p pageTable) total(label string) (total float64) {
	p.t.Helper()
	for _, value := range p.numbers(strings.Trim(label, "*")) {
		total += value
	}
	return total
}

// formatRange returns the lowest and the highest value, or only one if they look the same.
func formatRange(format string, values []float64) string {
	lowest := fmt.Sprintf(format, slices.Min(values))
	highest := fmt.Sprintf(format, slices.Max(values))
	if lowest == highest {
		return lowest
	}
	return lowest + " to " + highest
}
