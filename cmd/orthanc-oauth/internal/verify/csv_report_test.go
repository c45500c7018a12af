package verify

import (
	"encoding/csv"
	"strings"
	"testing"
)

func formatCSV(t *testing.T, c *Comparison) string {
	t.Helper()
	var text strings.Builder
	must(t, c.WriteCSV(&text))
	return text.String()
}

func TestWriteCSV_HasNoFormulaWithEitherSeparator(t *testing.T) {
	c := &Comparison{Report: &Report{Server: "archive"}}
	for _, text := range []string{"=1+1", "+1", "-1", "@A1", " =1", "\t=1", "\r=1", "A;=1", "A,=1", "A\n=1", `A;"=1`} {
		c.Findings = append(c.Findings, &Finding{AccessionNumber: text, uid: text})
	}
	for _, separator := range ",;\t" {
		reader := csv.NewReader(strings.NewReader(formatCSV(t, c)))
		reader.Comma = separator
		reader.LazyQuotes = true
		reader.FieldsPerRecord = -1
		rows, err := reader.ReadAll()
		must(t, err)
		for _, row := range rows {
			for _, cell := range row {
				if strings.IndexAny(strings.TrimSpace(cell), "=+-@") == 0 {
					t.Errorf("with %q, the cell %q is a formula", separator, cell)
				}
			}
		}
	}
}
