package verify

import (
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"orthanc-oauth/internal/util/textfile"
)

// This file reads a StudyList from a file as an editor or a spreadsheet saves it.

// columnKind says what the values of a column can be, apart from Orthanc's IDs.
type columnKind int

const (
	anyColumn columnKind = iota
	uidColumn
	accessionColumn
)

// usualHeadings has the names that make a line a heading, as simplifyHeading returns them. Any other first line
// is an entry, so that a wrong one is never skipped. The table is read-only.
var usualHeadings = map[string]columnKind{
	"studyinstanceuid": uidColumn, "studyuid": uidColumn, "uid": uidColumn, "0020000d": uidColumn, "orthancid": uidColumn,
	"accessionnumber": accessionColumn, "accession": accessionColumn, "accessionno": accessionColumn, "accessionnr": accessionColumn,
	"accno": accessionColumn, "00080050": accessionColumn, "study": anyColumn,
}

var (
	uidPattern     = regexp.MustCompile(`^\d+(\.\d+){3,}$`)
	lineEndPattern = regexp.MustCompile(`\r\n?`)
)

// row is a record of the file that is not empty.
type row struct {
	line  int
	cells []string // It is nil if the quotation marks are wrong.
}

// table is the file, split at one separator.
type table struct {
	rows    []row
	heading int // This is the index of the heading in rows, or -1.
	column  int // This is the index of the column with the studies.
}

// ReadStudyList reads the studies in a file. column is the heading of their column, which only a file with several
// columns needs. Faults of single lines are reported later, together with the lines that name no study.
func ReadStudyList(path, column string) (*StudyList, error) {
	content, err := os.ReadFile(path) //nolint:gosec // The operator names the file.
	if err != nil {
		return nil, err
	}
	text := lineEndPattern.ReplaceAllString(string(textfile.Decode(content)), "\n")
	if strings.ContainsRune(text, 0) {
		return nil, fmt.Errorf("%s is not a text file; save the spreadsheet as CSV UTF-8", path)
	}
	t := parseTable(text, column)
	lacksColumn := column != "" && t.heading < 0
	repeatsColumn := column != "" && !lacksColumn && slices.ContainsFunc(t.rows[t.heading].cells[t.column+1:], isHeading(column))
	needsUTF8 := strings.ContainsFunc(column, func(r rune) bool { return r > unicode.MaxASCII })
	switch {
	case (lacksColumn || repeatsColumn) && needsUTF8 && !utf8.ValidString(text):
		return nil, fmt.Errorf("cannot find exactly one heading %q in %s, which is not in UTF-8; save it as CSV UTF-8, and check --column", column, path)
	case lacksColumn:
		return nil, fmt.Errorf("no line of %s has the heading %q; check --column", path, column)
	case repeatsColumn:
		return nil, fmt.Errorf("%s has several columns with the heading %q; rename the wrong one", path, column)
	case column == "" && t.hasOtherColumns():
		return nil, fmt.Errorf("%s has several columns; add --column with the heading of the one that names the studies. "+
			"Every row is then selected, so first remove those that must not be sent", path)
	case t.heading == len(t.rows)-1:
		return nil, fmt.Errorf("%s names no study; write one Study Instance UID, accession number or Orthanc ID on each line", path)
	}
	return t.toList(path), nil
}

// parseTable tries each separator. The best one finds a heading, and otherwise splits the most rows.
func parseTable(text, column string) (best table) {
	bestScore := -1
	for _, separator := range "\t;," {
		t := table{rows: parseRows(text, separator)}
		t.findColumn(column)
		score := 0
		if t.heading >= 0 {
			score = len(text)
		}
		for _, r := range t.rows {
			if len(r.cells) > 1 {
				score++
			}
		}
		if score > bestScore {
			best = t
			bestScore = score
		}
	}
	return best
}

// parseRows is strict about quotation marks, because a lenient reader takes the lines after a lone one for a part
// of its cell, and their studies would be left out unnoticed.
func parseRows(text string, separator rune) (rows []row) {
	reader := csv.NewReader(strings.NewReader(text))
	reader.Comma = separator
	reader.FieldsPerRecord = -1
	reader.TrimLeadingSpace = separator != '\t'
	for {
		cells, err := reader.Read()
		if errors.Is(err, io.EOF) {
			return rows
		}
		if parseErr, isParseErr := errors.AsType[*csv.ParseError](err); isParseErr {
			rows = append(rows, row{line: parseErr.StartLine})
			continue
		}
		for i, cell := range cells {
			cells[i] = strings.TrimFunc(cell, isPadding)
		}
		if slices.ContainsFunc(cells, isFilled) {
			line, _ := reader.FieldPos(0)
			rows = append(rows, row{line, cells})
		}
	}
}

// findColumn sets the heading and the column. Without a heading, the column is the first one with a value.
func (t *table) findColumn(name string) {
	t.heading = slices.IndexFunc(t.rows, func(r row) bool { return slices.ContainsFunc(r.cells, isHeading(name)) })
	if t.heading >= 0 {
		t.column = slices.IndexFunc(t.rows[t.heading].cells, isHeading(name))
	} else if len(t.rows) > 0 {
		t.column = max(0, slices.IndexFunc(t.rows[0].cells, isFilled))
	}
}

// hasOtherColumns reports whether a row below the title has a value in another column, which may say "do not send".
func (t *table) hasOtherColumns() bool {
	for _, r := range t.rows[max(0, t.heading):] {
		for i, cell := range r.cells {
			if i != t.column && cell != "" {
				return true
			}
		}
	}
	return false
}

func (t *table) toList(path string) *StudyList {
	list := &StudyList{path: path, byName: map[string]*listEntry{}, faults: map[int]string{}}
	var heading []string
	if t.heading >= 0 {
		heading = t.rows[t.heading].cells
		list.kind = usualHeadings[simplifyHeading(heading[t.column])]
		for _, r := range t.rows[:t.heading] {
			list.addTitle(r, t.column)
		}
	}
	for _, r := range t.rows[t.heading+1:] {
		switch {
		case r.cells == nil:
			list.faults[r.line] = faultQuotes
		case slices.Equal(r.cells, heading): // Joined exports repeat it.
		case heading != nil && len(r.cells) > len(heading) && len(heading) > 1: // The cells may have shifted.
			list.faults[r.line] = faultExtraCells
		case t.column >= len(r.cells) || r.cells[t.column] == "":
			list.faults[r.line] = faultEmptyCell
		case !utf8.ValidString(r.cells[t.column]):
			list.faults[r.line] = faultEncoding
		default:
			entry := list.entry(r.cells[t.column])
			entry.lines = append(entry.lines, r.line)
		}
	}
	return list
}

// addTitle notes a row above the heading. It is skipped only if it is no entry.
func (l *StudyList) addTitle(r row, column int) {
	switch {
	case column >= len(r.cells) || r.cells[column] == "":
	case uidPattern.MatchString(r.cells[column]), orthancIDPattern.MatchString(r.cells[column]):
		l.faults[r.line] = faultAboveHeading
	default:
		entry := l.entry(r.cells[column])
		entry.titleLines = append(entry.titleLines, r.line)
	}
}

// isHeading returns the test for the heading with this name, or for any usual one if the name is empty.
func isHeading(name string) func(cell string) bool {
	return func(cell string) bool {
		if name != "" {
			return cell != "" && simplifyHeading(cell) == simplifyHeading(name)
		}
		_, isUsual := usualHeadings[simplifyHeading(cell)]
		return isUsual
	}
}

// simplifyHeading removes the case and the punctuation, so that "Accession No." equals "accession_no".
func simplifyHeading(text string) string {
	words := strings.FieldsFunc(text, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
	return strings.ToLower(strings.Join(words, ""))
}

func isFilled(cell string) bool { return cell != "" }

// isPadding reports whether editors and spreadsheets put a character around a value. The category Cf
// has the invisible ones.
func isPadding(r rune) bool {
	return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) || strings.ContainsRune(`"',;`, r)
}
