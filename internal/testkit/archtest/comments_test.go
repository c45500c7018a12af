package archtest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// A comment can point to a documentation page by its path, relative to the repository root,
// docs, docs/design or docs/reference, as in docs/figures.md, operations/resend.md, protocol.md. If
// a comma and then a capital letter or a digit follow, they begin a location on that page:
//
//	protocol.md, Time: a heading
//	protocol.md, Membership, Packets: a heading, and a heading below it
//	protocol.md, Leading, 3: a step of the numbered list under a heading
//	chaos/faults.md, 21a: a row of the fault matrix; 30 is in the row 28-31
//	chaos/faults.md, 52-55: a range of rows
//
// A location ends at the end of the comment, at a quote, or at one of the characters , . ; : ).
// After a comma, another location may follow: chaos/faults.md, 3, 7, are two rows. A lower-case
// word resumes the comment's own text. A number without the comma is an error, and so is an anchor.
// Web addresses are ignored.

// pageIndex holds the documentation pages by their path from the repository root.
type pageIndex map[string]docPage

// docPage holds the locations on a page that comments can point to.
type docPage struct {
	headings []heading
	rows     []string // the row numbers of the fault matrix; empty on other pages
}

type heading struct {
	level int
	title string   // without backticks
	steps []string // the numbers of the list items under the heading
}

// faultMatrixPage is the page whose tables have numbered rows.
const faultMatrixPage = "chaos/faults.md"

var (
	headingLine = regexp.MustCompile(`^(#{1,6}) +(.+?) *$`)
	stepLine    = regexp.MustCompile(`^([0-9]+)\. `)
	rowLine     = regexp.MustCompile(`^\| ([0-9]+[a-z]?(?:-[0-9]+)?) \|`)
)

func parsePage(name, text string) (p docPage) {
	for line := range strings.Lines(fencedBlock.ReplaceAllString(text, "")) {
		line = strings.TrimRight(line, "\n")
		if m := headingLine.FindStringSubmatch(line); m != nil {
			p.headings = append(p.headings, heading{level: len(m[1]), title: strings.ReplaceAll(m[2], "`", "")})
		} else if m := stepLine.FindStringSubmatch(line); m != nil && len(p.headings) > 0 {
			last := &p.headings[len(p.headings)-1]
			last.steps = append(last.steps, m[1])
		} else if m := rowLine.FindStringSubmatch(line); m != nil && name == faultMatrixPage {
			p.rows = append(p.rows, m[1])
		}
	}
	return p
}

func (p pageIndex) findPage(name string) (docPage, bool) {
	for _, path := range []string{name, "docs/" + name, "docs/design/" + name, "docs/reference/" + name} {
		if found, ok := p[path]; ok {
			return found, true
		}
	}
	return docPage{}, false
}

var (
	pageMention   = regexp.MustCompile(`(?:[a-z]+://)?[\w./-]*\w\.md\b`)
	locationStart = regexp.MustCompile(`^, ([A-Z0-9].*)`)
	missingComma  = regexp.MustCompile(`^(?: [0-9]|#)`)
	locationEnd   = regexp.MustCompile(`^(?:$|[,.;:](?: |$)|[)"'])`)
	leadingNumber = regexp.MustCompile(`^[0-9]+[a-z]?(?:-[0-9]+[a-z]?)?`)
)

// checkPointers checks the references to documentation pages in a comment. It returns a description
// of each broken reference, and the number of valid locations.
func (p pageIndex) checkPointers(comment string) (problems []string, locations int) {
	for _, at := range pageMention.FindAllStringIndex(comment, -1) {
		name := comment[at[0]:at[1]]
		if strings.Contains(name, "://") {
			continue
		}
		page, ok := p.findPage(name)
		if !ok {
			problems = append(problems, fmt.Sprintf("there is no page %s", name))
			continue
		}
		n, description := page.checkLocations(comment[at[1]:])
		if locations += n; description != "" {
			problems = append(problems, name+description)
		}
	}
	return problems, locations
}

// checkLocations checks the chain of locations in rest, which is the text after a page's name. It
// returns how many it found, and the first problem.
func (p docPage) checkLocations(rest string) (locations int, problems string) {
	if missingComma.MatchString(rest) {
		return 0, " wants a comma before the place that follows it"
	}
	under := -1 // the index of the current heading; -1 for none
	for {
		m := locationStart.FindStringSubmatch(rest)
		if m == nil {
			return locations, ""
		}
		length, next := p.matchLocation(m[1], under)
		if length == 0 {
			return locations, fmt.Sprintf(" has no such place here: %q", m[1][:min(len(m[1]), 40)])
		}
		locations, under, rest = locations+1, next, m[1][length:]
	}
}

// matchLocation returns the length of the location at the start of text, or 0 if there is none. It
// also returns the heading under which further locations are looked up.
func (p docPage) matchLocation(text string, under int) (length, next int) {
	next = under
	for i := under + 1; i < len(p.headings); i++ {
		if under >= 0 && p.headings[i].level <= p.headings[under].level {
			break
		}
		title := p.headings[i].title
		if strings.HasPrefix(text, title) && locationEnd.MatchString(text[len(title):]) && len(title) > length {
			length, next = len(title), i
		}
	}
	if length > 0 {
		return length, next
	}
	n := leadingNumber.FindString(text)
	step := under >= 0 && slices.Contains(p.headings[under].steps, n)
	if n == "" || !locationEnd.MatchString(text[len(n):]) || !step && !p.hasRows(n) {
		return 0, under
	}
	return len(n), under
}

// hasRows reports whether the fault matrix has row n or, if n is a range, the rows at both of its
// ends.
func (p docPage) hasRows(n string) bool {
	if from, to, isRange := strings.Cut(n, "-"); isRange && !slices.Contains(p.rows, n) {
		return p.hasRows(from) && p.hasRows(to)
	}
	return slices.ContainsFunc(p.rows, func(row string) bool { return row == n || rangeContains(row, n) })
}

// rangeContains reports whether row is a range, such as 28-31, that includes n.
func rangeContains(row, n string) bool {
	from, to, isRange := strings.Cut(row, "-")
	if !isRange {
		return false
	}
	low, errLow := strconv.Atoi(from)
	high, errHigh := strconv.Atoi(to)
	number, errNumber := strconv.Atoi(n)
	return errLow == nil && errHigh == nil && errNumber == nil && low <= number && number <= high
}

// commentText returns the text of a comment on one line, so that a pointer may span a line break.
func commentText(group *ast.CommentGroup) string {
	var words []string
	for _, c := range group.List {
		text := strings.TrimSuffix(strings.TrimLeft(c.Text, "/*"), "*/")
		words = append(words, strings.Fields(text)...)
	}
	return strings.ReplaceAll(strings.Join(words, " "), "`", "")
}

func TestComments_PointAtPagesAndHeadingsThatExist(t *testing.T) {
	all := make(pageIndex)
	walkFiles(t, ".md", func(name string, text []byte) {
		if strings.HasPrefix(name, "docs/") || name == "README.md" || name == faultMatrixPage {
			all[name] = parsePage(name, string(text))
		}
	})
	files, locations := token.NewFileSet(), 0
	walkFiles(t, ".go", func(name string, text []byte) {
		file, err := parser.ParseFile(files, name, text, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Logf("%v; the compiler will say more", err)
			return
		}
		for _, group := range file.Comments {
			problems, n := all.checkPointers(commentText(group))
			locations += n
			for _, description := range problems {
				t.Errorf("%s: %s", files.Position(group.Pos()), description)
			}
		}
	})
	if locations == 0 {
		t.Error("no comment names a heading or a row; the test no longer checks anything")
	}
}

func TestComments_BrokenPointersAreDetected(t *testing.T) {
	planted := pageIndex{
		"docs/protocol.md": parsePage("docs/protocol.md", "# Protocol\n## Get\n## Lead\n1. look\n2. ask\n## Backoff, budget\n"+
			"## 401\n## Bounds\n| 7 |\n### `Gossip.TLS`\n```\n# Herd\n```\n## Redis\n"),
		"docs/operations/redis.md": {},
		faultMatrixPage:            parsePage(faultMatrixPage, "# Faults\n### Available\n| 7 | leave |\n| 21a | way |\n| 28-31 | lives |\n"),
		"README.md":                {},
	}
	for _, c := range []struct {
		why, comment string
		wrong        bool
	}{
		{"a page", `// see protocol.md`, false},
		{"a page in the possessive", `// protocol.md's order of entries`, false},
		{"a page by its path", `// docs/operations/redis.md, operations/redis.md and README.md`, false},
		{"no page", `// says so (orthanc.md)`, true},
		{"a page of another folder", `// see redis.md`, true},
		{"an address on the web", `// https://example.org/design.md, Herd`, false},
		{"a heading", `// the order (protocol.md, Get).`, false},
		{"a heading over two lines", "// nodes in common (protocol.md,\n// Lead)", false},
		{"a heading in a block", "/* protocol.md, Get */", false},
		{"a heading with a comma in it", `// (protocol.md, Backoff, budget)`, false},
		{"no heading", `// finds its peers' token (protocol.md, Herd)`, true},
		{"no heading, over two lines", "// (protocol.md,\n// Herd)", true},
		{"extra words after a heading", `// (protocol.md, Get on node X)`, true},
		{"a heading in a code block", `// (protocol.md, Herd)`, true},
		{"a heading below another", `// (protocol.md, Bounds, Gossip.TLS)`, false},
		{"a heading that is not below the previous one", `// (protocol.md, Bounds, Redis)`, true},
		{"a step", `// (protocol.md, Lead, 2)`, false},
		{"no step", `// (protocol.md, Lead, 3)`, true},
		{"a heading that is a number", `// protocol.md, 401: what a refusal does`, false},
		{"the comment goes on", `// protocol.md, which says 3 s, and protocol.md, Get, says how`, false},
		{"an invariant and a row", `// chaos/faults.md, Available, and chaos/faults.md, 7`, false},
		{"rows", `// what chaos/faults.md, 21a, 7, demands; chaos/faults.md, 28-31; chaos/faults.md, 30`, false},
		{"from row to row", `// chaos/faults.md, 7-21a`, false},
		{"no row", `// chaos/faults.md, 8`, true},
		{"no such rows", `// chaos/faults.md, 7-32`, true},
		{"a row of another page", `// protocol.md, 7`, true},
		{"a row without a comma", `// the longest links supported (chaos/faults.md 7)`, true},
		{"a heading as an anchor", `// see protocol.md#get`, true},
	} {
		t.Run(c.why, func(t *testing.T) {
			file, err := parser.ParseFile(token.NewFileSet(), "planted.go", c.comment+"\npackage p", parser.ParseComments)
			if err != nil {
				t.Fatal(err)
			}
			problems, _ := planted.checkPointers(commentText(file.Comments[0]))
			if (len(problems) > 0) != c.wrong {
				t.Errorf("%s: found %q", c.comment, problems)
			}
		})
	}
}
