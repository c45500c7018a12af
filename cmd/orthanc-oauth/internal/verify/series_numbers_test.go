package verify

import (
	"context"
	"encoding/csv"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/domain/rules"
	"orthanc-oauth/internal/testkit/proctest"
)

// storeOrder stores a study with one series for each accession number, in their order. It returns the images.
func (l lab) storeOrder(number int, patient string, accessionNumbers ...string) []proctest.StoredInstance {
	images := proctest.SyntheticStudy(number, len(accessionNumbers))
	for i := range images {
		images[i].PatientID = patient
		images[i].AccessionNumber = accessionNumbers[i]
		images[i].Raw = images[i].Encode(16)
	}
	return l.store(images...)
}

func (l lab) configWithList(content string) Config {
	path := filepath.Join(l.t.TempDir(), "studies.txt")
	must(l.t, os.WriteFile(path, []byte(content), 0o600))
	list, err := ReadStudyList(path, "")
	must(l.t, err)
	cfg := l.config("empty")
	cfg.List = list
	return cfg
}

// describeRows returns the UID, the accession number and the state in each row of the CSV report.
func describeRows(t *testing.T, c *Comparison) string {
	t.Helper()
	rows, err := csv.NewReader(strings.NewReader(formatCSV(t, c))).ReadAll()
	must(t, err)
	var texts []string
	for _, row := range rows[1:] {
		texts = append(texts, strings.TrimSpace(row[0]+" "+row[1]+" "+row[5]))
	}
	slices.Sort(texts)
	return strings.Join(texts, "|")
}

func TestList_FindsAccessionNumbersThatTheIndexLacks(t *testing.T) {
	t.Parallel()
	l := startLab(t, "", map[string]*scriptedArchive{"empty": {}}, map[string]any{"StableAge": 1})
	l.storeOrder(1, "P1", "A1")
	ofListedPatient := l.storeOrder(2, "P1", "", "A1")
	ofOtherPatient := l.storeOrder(3, "P2", "")
	l.storeOrder(4, "P3", "", "A3")
	l.storeOrder(5, "P3", "", "A3")
	l.storeOrder(6, "P4", "A4")
	must(t, l.AwaitStable(t.Context(), l.storeOrder(7, "P5", "")[0].ParentStudy))
	for _, c := range []struct {
		list, damagedImage string
		rows, err          string
		filesRead          int
	}{
		{list: "A4", rows: "1.2.3.6 A4 missing"},
		{list: "1.2.3.1\n1.2.3.3\n2.25.9", rows: "1.2.3.1 A1 missing|1.2.3.3  missing|2.25.9  not_in_orthanc", err: "line 3"},
		{list: "A1", rows: "1.2.3.1 A1 missing|1.2.3.2 A1 missing", filesRead: 2},
		{list: "A3", rows: "1.2.3.4 A3 missing|1.2.3.5 A3 missing", filesRead: 7},
		{list: "A3", damagedImage: ofOtherPatient[0].ID, rows: "1.2.3.4 A3 missing|1.2.3.5 A3 missing", filesRead: 7},
		{list: "A1", damagedImage: ofListedPatient[1].ID, err: ofListedPatient[1].ParentStudy, filesRead: 2},
		{list: "A9", rows: "A9 not_in_orthanc", err: "line 1", filesRead: 8},
	} {
		cfg := l.configWithList(c.list)
		filesRead := 0
		cfg.Orthanc.Client = clientFunc(func(ctx context.Context, method, url string, body any) (*http.Response, error) {
			if strings.Contains(url, "/tags") {
				filesRead++
			}
			if strings.Contains(url, "/instances/"+c.damagedImage+"/tags") {
				return &http.Response{StatusCode: http.StatusInternalServerError, Body: io.NopCloser(strings.NewReader(""))}, nil
			}
			return readOnly(ctx, method, url, body)
		})
		got := Compare(t.Context(), cfg)
		hasWantedError := strings.Contains(got.Report.Error, c.err) && (c.err == "") == (got.Report.Error == "")
		if rows := describeRows(t, got); rows != c.rows || !hasWantedError || filesRead > c.filesRead {
			t.Errorf("%+v: after %d files, the rows are %q, and the error is %q", c, filesRead, rows, got.Report.Error)
		}
	}
}

func TestList_GivesEachLineARowInTheReport(t *testing.T) {
	t.Parallel()
	l := startLab(t, "", map[string]*scriptedArchive{"empty": {}}, map[string]any{"StableAge": 1})
	l.storeOrder(1, "P1", "A1")
	l.storeOrder(2, "P2", "A2")
	l.storeOrder(3, "Other", "A3")
	l.storeOrder(4, "P4", "SHARED")
	must(t, l.AwaitStable(t.Context(), l.storeOrder(5, "P5", "SHARED")[0].ParentStudy))
	match, err := rules.ParseMatch("PatientID=P*")
	must(t, err)
	exclusion, err := rules.ParseExclusion("PatientID=P2")
	must(t, err)
	configure := func(list string) Config {
		cfg := l.configWithList(list)
		cfg.Match = []rules.Pattern{match}
		cfg.Exclude = []rules.Pattern{exclusion}
		return cfg
	}
	const list = "Export\nAccession\nA1\nA2\nA3\n=A9\nA1\n"
	c := Compare(t.Context(), configure(list))
	if rows := describeRows(t, c); rows != "'=A9 not_in_orthanc|1.2.3.1 A1 missing|1.2.3.2 A2 left_out|1.2.3.3 A3 left_out" {
		t.Errorf("the rows are %q", rows)
	}
	if r := c.Report; r.Missing != 1 || r.IsConclusive() || !strings.Contains(r.Error, "line 6 of") || !c.HasSelection() {
		t.Errorf("the report is %+v", r)
	}
	if c := Compare(t.Context(), configure("A2")); !c.HasSelection() || c.Report.IsConclusive() {
		t.Errorf("if everything is left out, the report is %+v", c.Report)
	}
	if c := CompareForSending(t.Context(), configure(list)); len(c.Findings) > 0 || c.Report.Err() == nil {
		t.Errorf("a list with a bad line can be sent: %+v", c.Report)
	}
	if c := Compare(t.Context(), configure(list+"SHARED")); c.HasSelection() {
		t.Errorf("a list with an ambiguous line is compared: %+v", c.Report)
	}
}
