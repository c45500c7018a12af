package verify

import (
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/net/html/charset"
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

// These limits keep a wrong file from exhausting the memory. The CSV reader needs 40 bytes for each cell of a row.
const (
	maxListBytes = 64_000_000
	maxListRows  = 500_000
	maxRowBytes  = 1_000_000
)

var (
	uidPattern = regexp.MustCompile(`^(\d+(\.\d+){3,}|2\.25\.\d+)$`)
	// identifierPattern tells a UID or an accession number from the words of a remark.
	identifierPattern = regexp.MustCompile(`^([A-Z\d]+ )*\S*\d\S*$`)
	// separatorLinePattern matches the first line with which an export tells Excel its separator.
	separatorLinePattern = regexp.MustCompile(`^"?(?i:sep)=([\t;,|])"?\n`)
)

// row is a record of the file that is not empty.
type row struct {
	line   int
	cells  []string
	padded []string // These are the cells as they are in the file.
	fault  string   // A row with a fault has no cells.
}

// table is the file, split at one separator. It does not keep the rows, because they can be far larger than the text.
type table struct {
	text      string
	separator rune
	heading   row // Its line is 0 if there is no heading.
	column    int // This is the index of the column with the studies.
	rowCount  int
	score     int // The best separator finds a heading, and otherwise splits the most rows.
}

// ReadStudyList reads the studies in a file. column is the heading of their column, which only a file with several
// columns needs. Faults of single lines are reported later, together with the lines that name no study.
func ReadStudyList(path, column string) (*StudyList, error) {
	text, err := readText(path)
	if err != nil {
		return nil, err
	}
	t := parseTable(text, column)
	lacksColumn := column != "" && t.heading.line == 0
	switch {
	case t.rowCount > maxListRows:
		return nil, fmt.Errorf("%s has more than %d rows; split the list", path, maxListRows)
	case lacksColumn && !isASCII(column):
		return nil, fmt.Errorf("no line of %s has the heading %q; check --column, and save the file as CSV UTF-8", path, column)
	case lacksColumn:
		return nil, fmt.Errorf("no line of %s has the heading %q; check --column", path, column)
	case column != "" && slices.ContainsFunc(t.heading.cells[t.column+1:], isHeading(column)):
		return nil, fmt.Errorf("%s has several columns with the heading %q; rename the wrong one", path, column)
	case column == "" && t.hasOtherColumns():
		return nil, fmt.Errorf("%s has several columns; add --column with the heading of the one that names the studies. "+
			"Every row is then selected, so first remove those that must not be sent", path)
	}
	list := t.toList(path)
	if list.rowCount == 0 {
		return nil, fmt.Errorf("%s names no study; write one Study Instance UID, accession number or Orthanc ID on each line", path)
	}
	return list, nil
}

// readText returns the text of a file in UTF-8, with line feeds as its line ends.
func readText(path string) (string, error) {
	file, err := os.Open(path) //nolint:gosec // The operator names the file.
	if err != nil {
		return "", err
	}
	defer file.Close() //nolint:errcheck // The file is only read.
	var text strings.Builder
	decoded, err := charset.NewReader(file, "")
	if err == nil {
		_, err = io.CopyN(&text, decoded, maxListBytes+1)
	}
	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return "", err
	case strings.ContainsRune(text.String(), 0):
		return "", fmt.Errorf("%s is not a text file; save the spreadsheet as CSV UTF-8", path)
	case text.Len() > maxListBytes:
		return "", fmt.Errorf("%s is larger than %d MB; split the list, or remove its other columns", path, maxListBytes/1_000_000)
	}
	// A spreadsheet can end with a million empty lines, which would count as one long row.
	trimmed := strings.TrimRight(strings.TrimPrefix(text.String(), "\ufeff"), "\r\n")
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(trimmed), nil
}

// parseTable tries each separator, and returns the best table.
func parseTable(text, column string) (best table) {
	separators := "\t;,"
	if match := separatorLinePattern.FindStringSubmatch(text); match != nil {
		separators = match[1] + separators
		text = text[len(match[0])-1:] // The line feed stays, so that the other lines keep their numbers.
	}
	// An export protects leading zeros by writing ="0012345". Without the equals sign, that is a quoted cell.
	if strings.HasPrefix(text, `="`) {
		text = text[1:]
	}
	for _, before := range "\n" + separators {
		text = strings.ReplaceAll(text, string(before)+`="`, string(before)+`"`)
	}
	for i, separator := range separators {
		t := table{text: text, separator: separator}
		t.survey(column)
		if i == 0 || t.score > best.score {
			best = t
		}
	}
	return best
}

// rows yields the rows, whose cells are valid only until the next one. It is strict about quotation marks, because a
// lenient reader takes the lines after a lone one for a part of its cell, and their studies would be left out unnoticed.
func (t *table) rows() iter.Seq[row] {
	return func(yield func(row) bool) {
		limited := &io.LimitedReader{R: strings.NewReader(t.text)}
		reader := csv.NewReader(limited)
		reader.Comma = t.separator
		reader.FieldsPerRecord = -1
		reader.TrimLeadingSpace = t.separator != '\t'
		reader.ReuseRecord = true
		var cells []string
		for {
			limited.N = maxRowBytes
			padded, err := reader.Read()
			var r row
			if parseErr, isParseErr := errors.AsType[*csv.ParseError](err); isParseErr {
				r = row{line: parseErr.StartLine, fault: faultQuotes}
			} else if err == nil {
				cells = cells[:0]
				for _, cell := range padded {
					cells = append(cells, trimCell(cell))
				}
				r = row{cells: cells, padded: padded}
				r.line, _ = reader.FieldPos(0)
			}
			if limited.N == 0 {
				yield(row{line: max(r.line, 1), fault: faultLongRow})
				return
			}
			isEmpty := r.fault == "" && !slices.ContainsFunc(r.cells, isFilled)
			if errors.Is(err, io.EOF) || !isEmpty && !yield(r) {
				return
			}
		}
	}
}

// survey sets the heading, the column and the counts. Without a heading, the column is the first one with a value.
func (t *table) survey(columnName string) {
	isColumn := isHeading(columnName)
	for r := range t.rows() {
		if t.rowCount == 0 {
			t.column = max(0, slices.IndexFunc(r.cells, isFilled))
		}
		if t.heading.line == 0 && slices.ContainsFunc(r.cells, isColumn) {
			t.heading = row{line: r.line, cells: slices.Clone(r.cells)}
			t.column = slices.IndexFunc(r.cells, isColumn)
			t.score += len(t.text)
		}
		if len(r.cells) > 1 {
			t.score++
		}
		if t.rowCount++; t.rowCount > maxListRows {
			return
		}
	}
}

// hasOtherColumns reports whether a row below the title has a value in another column, which may say "do not send".
func (t *table) hasOtherColumns() bool {
	for r := range t.rows() {
		for i, cell := range r.cells {
			if r.line >= t.heading.line && i != t.column && cell != "" {
				return true
			}
		}
	}
	return false
}

func (t *table) toList(path string) *StudyList {
	list := &StudyList{path: path, headingLine: t.heading.line, byName: map[string]*listEntry{}, faults: map[int]string{}, patients: map[string]bool{}}
	width := len(t.heading.cells)
	if width > 0 {
		list.kind = usualHeadings[simplifyHeading(t.heading.cells[t.column])]
	}
	var plainLines, terminatedLines []int // The latter have a separator after their last cell.
	for r := range t.rows() {
		var value string
		if t.column < len(r.cells) {
			value = r.cells[t.column]
		}
		isHeadingRow := width > 0 && slices.Equal(r.cells, t.heading.cells) // Joined exports repeat it.
		isTitle := r.line < t.heading.line
		if !isHeadingRow && !isTitle {
			list.rowCount++
			list.lastLine = r.line
		}
		hasExtraCells := width > 0 && len(r.cells) > width
		if width == 1 { // Spreadsheets pad a single column with any number of empty cells.
			hasExtraCells = slices.ContainsFunc(r.cells[min(1, len(r.cells)):], isFilled)
		}
		switch {
		case t.hidesRows(r):
			list.faults[r.line] = faultHiddenRows
		case isHeadingRow, isTitle && value == "":
		case isTitle && isUIDOrID(value):
			list.faults[r.line] = faultAboveHeading
		case isTitle:
			list.add(value, r.line)
		case r.fault != "":
			list.faults[r.line] = r.fault
		case hasExtraCells && !slices.Equal(r.cells[width:], []string{""}): // The cells may have shifted.
			list.faults[r.line] = faultCellCount
		case value == "":
			list.faults[r.line] = faultEmptyCell
		case strings.Contains(value, "\n"):
			list.faults[r.line] = faultHiddenRows
		case hasExtraCells:
			terminatedLines = append(terminatedLines, r.line)
			list.add(value, r.line)
		default:
			plainLines = append(plainLines, r.line)
			list.add(value, r.line)
		}
	}
	// Some exports end every row with a separator. If only some rows have one, the rarer kind has shifted cells.
	oddLines := terminatedLines
	if len(plainLines) < len(terminatedLines) {
		oddLines = plainLines
	}
	for _, line := range oddLines {
		list.faults[line] = faultCellCount
	}
	return list
}

// hidesRows reports whether a cell of another column has a line that looks like a row: it has all columns, and an
// identifier in that of the studies. Two stray quotation marks turn the rows between them into such a cell.
func (t *table) hidesRows(r row) bool {
	onlyMultiline := make([]string, len(r.padded))
	for i, cell := range r.padded {
		if i != t.column && strings.Contains(cell, "\n") {
			onlyMultiline[i] = cell
		}
	}
	for line := range strings.Lines(strings.Join(onlyMultiline, string(t.separator))) {
		cells := strings.Split(line, string(t.separator))
		extra := len(cells) - max(len(r.cells), t.column+1) // A separator within a hidden cell shifts the column.
		if extra >= 0 && slices.ContainsFunc(cells[t.column:t.column+extra+1], isIdentifier) {
			return true
		}
	}
	return false
}

// isHeading returns the test for the heading with this name, or for any usual one if the name is empty.
func isHeading(name string) func(cell string) bool {
	simpleName := simplifyHeading(name)
	return func(cell string) bool {
		if name != "" {
			return cell != "" && simplifyHeading(cell) == simpleName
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

func isIdentifier(cell string) bool { return identifierPattern.MatchString(trimCell(cell)) }

func isUIDOrID(value string) bool {
	return uidPattern.MatchString(value) || orthancIDPattern.MatchString(value)
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII })
}

// trimCell removes the padding, and the rest of a formula ="0012345" that the export has quoted as a whole.
func trimCell(cell string) string { return strings.TrimFunc(strings.TrimPrefix(cell, `="`), isPadding) }

func isFilled(cell string) bool { return cell != "" }

// isPadding reports whether editors and spreadsheets put a character around a value. The category Cf
// has the invisible ones.
func isPadding(r rune) bool {
	return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) || strings.ContainsRune(`"',;`, r)
}
