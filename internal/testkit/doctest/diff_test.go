package doctest

import (
	"strings"
	"testing"
)

func TestShortDiff_ShowsOnlyAFewChangedLines(t *testing.T) {
	for changed, want := range map[string]string{
		"a\nc\n": "- b\n+ c\n",
		"b\na\n": "only the order of the lines differs\n",
		"a\nb\n" + strings.Repeat("b\n", maxDiffLines+3): strings.Repeat("+ b\n", maxDiffLines) + "+ and 3 more\n",
	} {
		if got := shortDiff("a\nb\n", changed); got != want {
			t.Errorf("%q: got %q, want %q", changed, got, want)
		}
	}
}
