//go:build chaos

package bench

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/perf/benchmath"
	"golang.org/x/text/language"
	"golang.org/x/text/message"
	"golang.org/x/text/number"
)

// measurements are the results of one round of one candidate, by column heading.
type measurements map[string]float64

// benchCandidate is one implementation that takes part in a comparison.
type benchCandidate struct {
	name    string
	measure func(t *testing.T) measurements
}

// benchComparison is one workload, run by the product and by its alternatives. The product is the
// first candidate. The results of each round are appended to samples.
type benchComparison struct {
	name       string
	candidates []benchCandidate
	goals      []benchGoal
	noWarmup   bool                   // each round starts everything anew, so the first round counts too
	showsRange bool                   // the rounds differ on purpose, so their range replaces their median
	samples    []map[string][]float64 // by candidate, then by column
}

// benchGoal is the target for a figure. It appears in the test output, but not on the page. Missing
// a hard goal fails the test. Only counts have hard goals, because other load on the machine cannot
// change a count.
type benchGoal struct {
	candidate string
	column    string
	atMost    float64 // applies only if atLeast is 0
	atLeast   float64
	hard      bool
}

// product is the name of the first candidate of a comparison.
const product = "orthanc-oauth"

// colRatio is the column with the product's result divided by the candidate's.
const colRatio = "ratio"

// runRounds runs the candidates in turn. Unless noWarmup is set, an additional first round opens
// connections and fills caches, and does not count.
func (c *benchComparison) runRounds(t *testing.T, rounds int) {
	t.Helper()
	c.samples = make([]map[string][]float64, len(c.candidates))
	if !c.noWarmup {
		rounds++
	}
	for round := range rounds {
		for i, e := range c.candidates {
			results := e.measure(t)
			if t.Failed() {
				t.Fatalf("%s, %s: the round failed", c.name, e.name)
			}
			if round == 0 {
				c.samples[i] = map[string][]float64{}
			}
			if round == 0 && !c.noWarmup {
				continue
			}
			for column, value := range results {
				c.samples[i][column] = append(c.samples[i][column], value)
			}
		}
	}
}

// addResult adds a candidate whose rounds have already been measured.
func (c *benchComparison) addResult(name string, rounds ...measurements) {
	sample := map[string][]float64{}
	for _, results := range rounds {
		for column, value := range results {
			sample[column] = append(sample[column], value)
		}
	}
	c.candidates, c.samples = append(c.candidates, benchCandidate{name: name}), append(c.samples, sample)
}

// computeRatios divides the product's result in a column by that of each other candidate, round by
// round.
func (c *benchComparison) computeRatios(column string) {
	productValues := c.samples[0][column]
	for _, other := range c.samples[1:] {
		for i, value := range other[column] {
			other[colRatio] = append(other[colRatio], productValues[i]/value)
		}
	}
}

// formatRows returns the table rows of the comparison and checks its goals.
func (c *benchComparison) formatRows(t *testing.T, columns []string) (text string) {
	t.Helper()
	for i, e := range c.candidates {
		text += fmt.Sprintf("| %s | %s |", c.name, e.name)
		for _, column := range columns {
			text += " " + c.formatCell(t, i, column) + " |"
		}
		text += "\n"
	}
	return text
}

// formatCell returns the median with its 95% confidence interval, followed by its goal, if any.
func (c *benchComparison) formatCell(t *testing.T, i int, column string) (text string) {
	t.Helper()
	values := c.samples[i][column]
	if len(values) == 0 {
		return ""
	}
	s := benchmath.AssumeNothing.Summary(benchmath.NewSample(values, &benchmath.DefaultThresholds), 0.95)
	text = c.summarize(values)
	if lo, hi := formatNumber(s.Lo), formatNumber(s.Hi); lo != hi && !math.IsInf(s.Lo, 0) { // with too few rounds the interval is infinite
		text += fmt.Sprintf(" (%s-%s)", lo, hi)
	}
	for _, g := range c.goals {
		if g.candidate != c.candidates[i].name || g.column != column {
			continue
		}
		verdict, short := g.checkValue(s.Center)
		if short && g.hard {
			t.Errorf("%s, %s, %s: %v, %s", c.name, g.candidate, column, s.Center, verdict)
		}
		text += "; " + verdict
	}
	return text
}

// summarize returns the median of the rounds, or with showsRange their range.
func (c *benchComparison) summarize(values []float64) string {
	if c.showsRange && slices.Min(values) < slices.Max(values) {
		return formatNumber(slices.Min(values)) + " to " + formatNumber(slices.Max(values))
	}
	return formatNumber(benchmath.AssumeNothing.Summary(benchmath.NewSample(values, &benchmath.DefaultThresholds), 0.95).Center)
}

func (g benchGoal) checkValue(value float64) (verdict string, missed bool) {
	verdict = "goal: at least " + formatNumber(g.atLeast)
	missed = value < g.atLeast
	if g.atLeast == 0 {
		verdict, missed = "goal: at most "+formatNumber(g.atMost), value > g.atMost
	}
	if missed {
		verdict = "**missed**, " + verdict
	}
	return verdict, missed
}

// formatNumber formats three significant digits, or a whole number from 1,000 on.
func formatNumber(value float64) string {
	if value >= 1000 {
		return message.NewPrinter(language.English).Sprint(number.Decimal(value, number.MaxFractionDigits(0)))
	}
	// number.Precision cannot be used, because it turns 99.97 into 10.
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(value, 'e', 2, 64), 64)
	return strconv.FormatFloat(rounded, 'f', -1, 64)
}

// pluralize returns a count with its noun, such as "1 server" or "8 servers".
func pluralize(count int, noun string) string {
	if count != 1 {
		noun += "s"
	}
	return fmt.Sprint(count, " ", noun)
}

// reportSection is a heading of the document with its table.
type reportSection struct {
	title       string
	about       string   // describes the workload and the method
	programs    []string // the other programs that take part, with their versions
	columns     []string
	details     []string // columns that appear in the test output but not on the page
	wide        bool     // on the page, comparisons are columns and candidates are rows
	comparisons []*benchComparison
}

func (s *reportSection) formatFull(t *testing.T) string {
	t.Helper()
	rule := strings.Repeat("|---", len(s.columns)+2) + "|\n"
	text := fmt.Sprintf("### %s\n%s\n\n| | | %s |\n%s", s.title, s.about, strings.Join(s.columns, " | "), rule)
	for _, c := range s.comparisons {
		text += c.formatRows(t, s.columns)
	}
	return text + "\n"
}

// formatBrief returns the section for the page, without intervals, goals and ratios.
func (s *reportSection) formatBrief() string {
	var comparisons, candidates []string
	for _, c := range s.comparisons {
		comparisons = append(comparisons, c.name)
		for _, e := range c.candidates {
			if !slices.Contains(candidates, e.name) {
				candidates = append(candidates, e.name)
			}
		}
	}
	lines, columns := comparisons, candidates
	if s.wide {
		lines, columns = candidates, comparisons
	}
	text := fmt.Sprintf("### %s\n%s\n\n| | | %s |\n|---|---%s|\n", s.title, s.about, strings.Join(columns, " | "), strings.Repeat("|---", len(columns)))
	for _, line := range lines {
		for _, measure := range s.columns {
			if measure == colRatio || slices.Contains(s.details, measure) {
				continue
			}
			row, found := "", false
			for _, column := range columns {
				comparison, candidate := line, column
				if s.wide {
					comparison, candidate = column, line
				}
				cell := s.formatFigure(comparison, candidate, measure)
				row, found = row+cell+" |", found || cell != ""
			}
			if found {
				text += fmt.Sprintf("| %s | %s |%s\n", line, measure, row)
			}
		}
	}
	return text + "\n"
}

// formatFigure returns the summary of a figure, or "" if it was not measured.
func (s *reportSection) formatFigure(comparison, candidate, measure string) string {
	for _, c := range s.comparisons {
		for i, e := range c.candidates {
			if values := c.samples[i][measure]; c.name == comparison && e.name == candidate && len(values) > 0 {
				return " " + c.summarize(values)
			}
		}
	}
	return ""
}

func TestSection_BriefHasNoGoalsRatiosOrDetails(t *testing.T) {
	c := &benchComparison{name: "8 callers", goals: []benchGoal{{candidate: "rival", column: colRatio, atLeast: 0.65}}}
	c.addResult(product, measurements{"requests/s": 11, "memory": 3})
	c.addResult("rival", measurements{"requests/s": 20})
	c.computeRatios("requests/s")
	s := &reportSection{title: "Queries", about: "Small ones.", columns: []string{"requests/s", colRatio, "memory"}, details: []string{"memory"}, comparisons: []*benchComparison{c}}
	s.formatFull(t)
	const want = `### Queries
Small ones.

| | | orthanc-oauth | rival |
|---|---|---|---|
| 8 callers | requests/s | 11 | 20 |

`
	if got := s.formatBrief(); got != want {
		t.Errorf("got\n%s", got)
	}
}
