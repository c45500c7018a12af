package verify

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"orthanc-oauth/internal/testkit/testenv"
)

const exampleID = "27f7126f-4f66fb14-03f4081b-f9341db2-53925988"

// selectFromList returns the last digit of the UID of each study that a file selects.
func selectFromList(t *testing.T, content, column string) (selected string, err error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "studies.txt")
	must(t, os.WriteFile(path, []byte(content), 0o600))
	list, err := ReadStudyList(path, column)
	if err != nil {
		return "", err
	}
	for i, row := range [][2]string{
		{"P1", "0471"}, {"P2", "0472"}, {"P3", "0473"}, {"P4", "TWO"}, {"P4", "TWO"}, {"P6", "SHARED"}, {"P7", "SHARED"}, {"", "NOBODY"}, {"", "NOBODY"}, {"P10", "00500"}, {"P11", "500"},
	} {
		s := study{ID: fmt.Sprint("id", i)}
		if i == 0 {
			s.ID = exampleID
		}
		s.MainDicomTags.StudyInstanceUID = fmt.Sprint("1.2.3.", i+1)
		s.PatientMainDicomTags.PatientID = row[0]
		s.MainDicomTags.AccessionNumber = row[1]
		if list.find(s) {
			selected += fmt.Sprint(i + 1)
		}
	}
	_, err = list.checkFound(true)
	return selected, err
}

func TestStudyList_ReadsFilesAsTheyAreSaved(t *testing.T) {
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String("Name\tNr\r\nDoe, J; jr\t0471\r\n\t0472\r\n")
	must(t, err)
	for _, c := range [][2]string{
		{exampleID + "\n1.2.3.2"},
		{"\ufeff" + exampleID + "\r1.2.3.2\r"},
		{"\n \u00a0" + strings.ToUpper(exampleID) + "\u200b\t\n\n1.2.3.2\n1.2.3.2\n"},
		{`"` + exampleID + "\";;\r\n;;\r\n'1.2.3.2,\r\n"},
		{"0471\n1.2.3.2\n"},
		{"Export of 31 January, 2027\r\n\r\nStudy Instance UID\r\n1.2.3.1\r\n\r\nStudy Instance UID\r\n1.2.3.2\r\n"},
		{";Accession No.\n;0471\n;0472\n"},
		{"Patient,Accession\n\"Doe, Jane\",0471\n\"two\nlines\",0472\n,\n", "accession"},
		{"sep=;\nTitle, with a comma;;\nPatient;Größe;Nummer\nDoe, Jane;1,80;0471\nRoe, R\xe9;1,70;0472\n", "Nummer"},
		{utf16, "Nr"},
		{"Nom;Num\xe9ro\nR\xe9;0471\nRoe;0472\xa0\n", "Numéro"}, // Excel's plain CSV is in Windows-1252.
		{"N\xb0;N\xe9\n0471;1970\n0472;1971\n", "N°"},
		{"=\"0471\"\r\n=\"0472\"\r\n"},
		{"ID,Nr\n=\"007\",=\"0471\"\n\"x=\",\"=\"\"0472\"\"\"\n", "Nr"},
		{"sep=;\r\n0471\r\n0472\r\n"},
		{"sep=|\nName|Nr\nDoe, Jane|0471\nRoe|0472\n", "Nr"},
		{"Name;Nr\nDoe;0471;\nRoe;0472;\n", "Nr"},
		{"Nr,Remark\n0471,\"Seen on 3 May, urgent\n2. Chest, PA\n12345\nSpringfield, IL\"\n\"0472\n\",\n", "Nr"},
		{"0471\n0472" + strings.Repeat("\r\n", 1<<20)},
	} {
		if selected, err := selectFromList(t, c[0], c[1]); err != nil || selected != "12" {
			t.Errorf("%.200q selects %q, and the error is %v", c, selected, err)
		}
	}
	if selected, err := selectFromList(t, "TWO\n", ""); err != nil || selected != "45" {
		t.Errorf("an accession number with two studies selects %q, and the error is %v", selected, err)
	}
}

func TestStudyList_BlamesTheEncodingOnlyIfItCanBeTheCause(t *testing.T) {
	for _, c := range [][2]string{
		{"Nom;Numéro\nRoe;0471\n", "Numero"},
		{"Nom;Nr\nR\xe9;0999\n", "Nr"},
		{"Pr\xe9nom;Accession\nRoe;0471\n", "Acession"},
		{"Pr\xe9nom;Nr;Nr\nRoe;0471;0472\n", "Nr"},
	} {
		if _, err := selectFromList(t, c[0], c[1]); err == nil || strings.Contains(err.Error(), "UTF-8") {
			t.Errorf("%q: the error is %v", c, err)
		}
	}
}

func TestStudyList_RefusesADoubtfulFileWithoutQuotingIt(t *testing.T) {
	for _, c := range []struct{ content, column, want string }{
		{"\ufeff\r\n;\r\n", "", "names no study"},
		{"Accession\n", "", "names no study"},
		{"PK\x03\x04\x00", "", "save the spreadsheet as CSV"},
		{"StudyInstanceUID;Send\n1.2.3.1;yes\n1.2.3.2;no\n", "", "add --column"},
		{"1.2.3.1\n1.2.3.2,Canary\n", "", "add --column"},
		{"1.2.3.1;\n;1.2.3.2\n", "", "add --column"},
		{"Name,Accession\nCanary,0471\n", "UID", "no line"},
		{"", "", "names no study"},
		{"Name;\xcd\xee\xec\xe5\xf0\nCanary;0471\n", "Номер", "CSV UTF-8"}, // This is Windows-1251.
		{"0471\nR\xd6-77\n", "", "CSV UTF-8"},
		{"0471\n1.23457E+14\n", "", "rounded a long number"},
		{"Accession,Accession\n0471,0472\n", "Accession", "several columns with the heading"},
		{"Canary\n0471\n", "", "line 1 of"},
		{"471\n0472\n", "", "line 1 of"},
		{"0471\nAccession\n0472\n", "", "above the heading"},
		{"1.2.3.99\nUID\n1.2.3.1\n", "", "above the heading"},
		{"UID\n0471\n", "", "line 2 of"},
		{"0471\nSHARED\n", "", "several patients"},
		{"0471\n500\n", "", "with leading zeros"},
		{"NOBODY\n", "", "several patients"},
		{"Name,Accession\nCanary,\nRoe,0472\n", "Accession", "the column is empty"},
		{"Name,Prior,Accession\nCanary,Jane,0473,0471\n", "Accession", "more cells"},
		{"Accession,Name\n0471,\"Canary\n0472,Roe\n", "Accession", "quotation mark"},
		{"0471\n\n#0472\n1.2.*\n0473\n1.23E+45\n0472 Canary\n*0472\n\"x\"y\n", "", "lines 3, 4, 6 to 8 of"},
		{"0471\nCanary\nSHARED\n\"x\"y\n", "", "3 bad lines"},
		{"sep=;\nNr\nCanary\n0471\n", "Nr", "line 3 of"},
		{"Name,Prior,Nr,Remark\nCanary,Jane,0473,0471,\nRoe,0473,0472,\n", "Nr", "line 2 of"},
		{"Name;Nr\nCanary;0471;\nRoe;0472\nDoe;0473;\n", "Nr", "line 3 of"},
		{"Name;Nr\nCanary;0471;x\nRoe;0472;y\n", "Nr", "more cells"},
		{"Name;Nr\nCanary;0471;\nTotal;\n", "Nr", "may be a total"},
		{"Nr\n0471\n0472\n2 studies\n", "Nr", "may be a total"},
		{"Nr;Remark\n0471;\"Canary\n0472;\n0473;see above\"\n", "Nr", "further rows"},
		{"Nr;Remark\n0471;\"Canary\n0472;\"\n", "Nr", "further rows"},
		{"Name,Nr\n\"Canary,0471\nRoe\",0472\n", "Nr", "further rows"},
		{"Name,Nr,Remark\n\"Canary, Jane\",0471,\"a\nRoe,CT 77,b\"\n", "Nr", "further rows"},
		{"Name,Nr,Remark\nCanary,0471,\"a\nRoe, Jane,0472,b\"\n", "Nr", "further rows"},
		{"Nr\n0471\n0472,0473\n", "Nr", "more cells"},
		{"Nr;\"Remark\n0471;Canary\"\n0472;\n", "Nr", "further rows"},
		{"0471\n\"0472\n0473\"\n", "", "further rows"},
		{strings.Repeat("Canary\n0471\n", 60), "", "97, 99, and 10 more of"},
		{"0471\n" + strings.Repeat(",", 2*maxRowBytes) + "\n0472\n", "", "longer than 1 MB"},
	} {
		if _, err := selectFromList(t, c.content, c.column); err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "Canary") {
			t.Errorf("%.200q: the error is %v, want %q", c.content, err, c.want)
		}
	}
}

func TestStudyList_SuspectsATotalOnlyInTheLastRow(t *testing.T) {
	for _, content := range []string{"0999\n", "0999\n0471\n", "0999\n0471\n0998\n"} {
		if _, err := selectFromList(t, content, ""); err == nil || strings.Contains(err.Error(), "may be a total") {
			t.Errorf("%q: the error is %v", content, err)
		}
	}
}

func TestStudyList_RefusesAFileOverItsLimits(t *testing.T) {
	testenv.SkipIfShort(t)
	for want, content := range map[string]string{
		"larger than 64 MB":     strings.Repeat("1", maxListBytes+1),
		"more than 500000 rows": strings.Repeat("1\n", maxListRows+1),
	} {
		if _, err := selectFromList(t, content, ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want %q", err, want)
		}
	}
}
