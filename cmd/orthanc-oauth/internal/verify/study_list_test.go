package verify

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

const exampleID = "27f7126f-4f66fb14-03f4081b-f9341db2-53925988"

func readList(t *testing.T, content string) (*StudyList, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "studies.txt")
	must(t, os.WriteFile(path, []byte(content), 0o600))
	return ReadStudyList(path)
}

func TestReadStudyList_ReadsFilesAsTheyAreSaved(t *testing.T) {
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(exampleID + "\r\n1.2.3\r\n")
	must(t, err)
	for _, content := range []string{
		exampleID + "\n1.2.3", utf16, "\ufeff" + exampleID + "\r1.2.3\r", "\n \u00a0" + strings.ToUpper(exampleID) + "\u200b\t\n\n1.2.3\n1.2.3\n",
		`"` + exampleID + "\";;\r\n;;\r\n'1.2.3,\r\n",
	} {
		list, err := readList(t, content)
		if err != nil || !slices.Equal(slices.Sorted(maps.Keys(list.byName)), []string{"1.2.3", exampleID}) {
			t.Errorf("%q: the list is %+v, and the error is %v", content, list, err)
		}
	}
}

func TestReadStudyList_NamesALineThatIsNoStudyWithoutQuotingIt(t *testing.T) {
	for _, line := range []string{"Canary", "#" + exampleID, exampleID + " Canary", exampleID + ";Canary", "✗" + exampleID, exampleID[:20], "1.2.*", "1.23E+45"} {
		if _, err := readList(t, "1.2.3\r\n\r\n"+line); err == nil || !strings.Contains(err.Error(), "line 3 ") || strings.Contains(err.Error(), "Canary") {
			t.Errorf("%q: the error is %v", line, err)
		}
	}
	if _, err := readList(t, "\ufeff\r\n;\r\n"); err == nil {
		t.Error("an empty list was accepted")
	}
}
