package terminal

import (
	"io"
	"slices"
	"strings"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/sanitize"
)

const detailIndent = "  "

// Page collects output for a person, as blocks that fit the width of a terminal. It escapes all text.
type Page struct {
	out     io.Writer
	width   int
	lines   []string
	omitted []string // the headings of columns that did not fit
}

// NewPage returns a page that is written to out when Print is called. Width(out) must not be 0.
func NewPage(out io.Writer) *Page { return &Page{out: out, width: Width(out)} }

// AddParagraph starts a block with text.
func (p *Page) AddParagraph(text string) {
	p.StartBlock()
	p.AddLine(text)
}

// AddLine adds text to the current block.
func (p *Page) AddLine(text string) {
	p.lines = append(p.lines, hangText("", sanitize.Line(text), p.width)...)
}

// AddItem adds text to the current block, aligned after a mark.
func (p *Page) AddItem(mark, text string) {
	p.lines = append(p.lines, hangText(mark, sanitize.Line(text), p.width)...)
}

// AddDetail adds indented text after a label such as "Fix: ". It ignores empty text.
func (p *Page) AddDetail(label, text string) {
	if text != "" {
		p.lines = append(p.lines, hangText(detailIndent+label, sanitize.Line(text), p.width)...)
	}
}

// AddCommand adds a command, which is never wrapped, so that it can be copied.
// It is for the given instances, or else for all.
func (p *Page) AddCommand(command hint.Command, instances ...string) {
	for _, line := range CommandLines(p.out, command, instances...) {
		p.lines = append(p.lines, detailIndent+detailIndent+sanitize.Line(line))
	}
}

// Advise calls the function Advise for the page's stream.
func (p *Page) Advise(r hint.Remedy, instances ...string) string {
	return Advise(p.out, r, instances...)
}

// AddGrid adds g as a block of its own, unless it has no rows.
func (p *Page) AddGrid(g *Grid) {
	if len(g.rows) > 0 {
		p.StartBlock()
		p.addGrid(g, "")
	}
}

// AddList adds g below the current block, indented and after an empty line.
func (p *Page) AddList(g *Grid) {
	p.StartBlock()
	p.AddDetailGrid(g)
}

// AddDetailGrid adds g to the current block, indented.
func (p *Page) AddDetailGrid(g *Grid) { p.addGrid(g, detailIndent) }

func (p *Page) addGrid(g *Grid, indent string) {
	lines, omitted := g.layOut(indent, p.width)
	p.lines = append(p.lines, lines...)
	for _, heading := range omitted {
		if !slices.Contains(p.omitted, heading) {
			p.omitted = append(p.omitted, heading)
		}
	}
}

// Height returns the number of lines that have been added.
func (p *Page) Height() int { return len(p.lines) }

// StartBlock separates the next lines from the earlier ones.
func (p *Page) StartBlock() {
	if len(p.lines) > 0 {
		p.lines = append(p.lines, "")
	}
}

// AddOmittedColumns says how to see the columns that have been left out so far, if there are any.
func (p *Page) AddOmittedColumns() {
	if len(p.omitted) > 0 {
		p.AddParagraph("Add --wide to see " + strings.Join(p.omitted, ", ") + ".")
	}
	p.omitted = nil
}

// Print writes the page. If columns were left out, it says how to see them.
func (p *Page) Print() error {
	p.AddOmittedColumns()
	_, err := io.WriteString(p.out, strings.Join(p.lines, "\n")+"\n")
	return err
}
