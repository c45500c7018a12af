package terminal

import (
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestGrid_AdaptsToTheWidth(t *testing.T) {
	t.Parallel()
	g := &Grid{Headings: []string{"STUDY", "EMPTY", "AGE", "CAUSE"}, Optional: []string{"AGE"}}
	g.AddRow("27f7126f-4f66fb14", "", "3 min", "the archive rejected these images")
	for width, want := range map[int]string{
		80: "STUDY              AGE    CAUSE\n27f7126f-4f66fb14  3 min  the archive rejected these images",
		52: "STUDY              CAUSE\n27f7126f-4f66fb14  the archive rejected these images",
		45: "STUDY              CAUSE\n27f7126f-4f66fb14  the archive rejected these\n                   images",
		35: "STUDY  27f7126f-4f66fb14\nCAUSE  the archive rejected these\n       images",
	} {
		if lines, _ := g.layOut("", width); strings.Join(lines, "\n") != want {
			t.Errorf("at %d columns:\n%s\nwant\n%s", width, strings.Join(lines, "\n"), want)
		}
	}
}

func TestGrid_FitsAndKeepsEveryWord(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		width := rapid.IntRange(minWidth, 130).Draw(t, "width")
		cells := rapid.SliceOfN(rapid.StringMatching(`[a-zé]{1,28}( [a-zé]{1,28}){0,9}`), 1, 5).Draw(t, "cells")
		g := &Grid{Headings: []string{"A", "B", "C", "D", "E"}}
		g.AddRow(cells...)
		lines, _ := g.layOut(detailIndent, width)
		if widestOf(lines) > width {
			t.Fatalf("too wide:\n%s", strings.Join(lines, "\n"))
		}
		for word := range strings.FieldsSeq(strings.Join(cells, " ")) {
			if !strings.Contains(strings.Join(lines, "\n"), word) {
				t.Fatalf("%q is lost or broken:\n%s", word, strings.Join(lines, "\n"))
			}
		}
	})
}

func TestWrapWords_BreaksProseButNotCommands(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"then run orthanc-oauth unsent --server pacs to see why":   "then run|orthanc-oauth unsent --server pacs|to see why",
		"run orthanc-oauth send pacs --since 7d to send them":      "run|orthanc-oauth send pacs --since 7d|to send them",
		"run orthanc-oauth verify pacs --since 7d http://a to see": "run|orthanc-oauth verify pacs --since 7d http://a|to see",
		"run openssl s_client -connect pacs:443; then retry":       "run|openssl s_client -connect pacs:443;|then retry",
		"see https://archive.example.com/dicom-web/":               "see|https://archive.example.com/dicom-web/",
		`{"error":"the_archive_is_down"}`:                          `{"error":"the_archiv|e_is_down"}`,
		"検査を保存できませんでした":                                            "検査を保存できません|でした",
	} {
		if got := strings.Join(wrapWords(text, 20), "|"); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
