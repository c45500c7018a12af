package verify

import (
	"encoding/csv"
	"io"
	"regexp"
	"strconv"
	"time"

	"orthanc-oauth/internal/util/sanitize"
)

// formulaPattern matches what a spreadsheet takes for the start of a formula. A cell can also begin after a
// semicolon, because that is the separator in many countries.
var formulaPattern = regexp.MustCompile(`(^|;)([ "]*[=+@-])`)

// HasSelection reports whether the comparison has found out which studies belong into its CSV report.
func (c *Comparison) HasSelection() bool {
	return c.Report.Error == "" || c.Report.Selected > 0 || len(c.omissions) > 0
}

// WriteCSV writes a table with one row for each selected study, and for everything else that the file of the
// selection names. It has patient data.
func (c *Comparison) WriteCSV(out io.Writer) error {
	writer := csv.NewWriter(out)
	writeRow := func(cells ...string) {
		for i, cell := range cells {
			cells[i] = formulaPattern.ReplaceAllString(sanitize.Line(cell), "$1'$2")
		}
		_ = writer.Write(cells) // The writer keeps its error for the end.
	}
	// Excel reads UTF-8 only after a byte order mark.
	_ = writer.Write([]string{"\ufeffStudy Instance UID", "Accession number", "Study date", "Images", "Images in archive", "State", "Archive", "Checked at"})
	for _, f := range c.Findings {
		var images, listed, checkedAt string
		if f.imageCount > 0 {
			images = strconv.Itoa(f.imageCount)
		}
		if f.isCompared() {
			listed = strconv.Itoa(f.countListed())
		}
		if !f.checkedAt.IsZero() {
			checkedAt = f.checkedAt.UTC().Format(time.RFC3339)
		}
		writeRow(f.uid, f.AccessionNumber, FormatDate(f.Date), images, listed, c.describeState(f.State), c.Report.describeArchive(), checkedAt)
	}
	for _, o := range c.omissions {
		writeRow(o.uid, o.accessionNumber, FormatDate(o.date), "", "", o.state, c.Report.describeArchive(), "")
	}
	writer.Flush()
	return writer.Error()
}

func (c *Comparison) describeState(state State) string {
	switch {
	case state == Listed:
		return "complete"
	case state == Unstable:
		return "skipped: not yet stable"
	case state == Deselected:
		return "skipped: no longer selected"
	case state == Deleted:
		return "skipped: deleted"
	case state == OtherKind && c.cfg.Anonymized:
		return "skipped: not anonymized"
	case state == OtherKind:
		return "skipped: anonymized"
	}
	return string(state)
}

// FormatDate returns "" for a value that is not a date.
func FormatDate(dicomDate string) string {
	date, err := time.Parse("20060102", dicomDate)
	if err != nil {
		return ""
	}
	return date.Format(time.DateOnly)
}
