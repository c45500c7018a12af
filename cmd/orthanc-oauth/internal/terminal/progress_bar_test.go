package terminal

import (
	"strings"
	"testing"
)

func TestProgressBar_FitsTheWidth(t *testing.T) {
	if got, want := formatProgress("Checking", 50, 100, "", 32), "Checking [#####-----]  50 of 100"; got != want {
		t.Errorf("the bar is %q, want %q", got, want)
	}
	for width := range 100 {
		for _, total := range []int{0, 7, 100_000} {
			if line := formatProgress("Checking studies", total, total, "0 failed", width); len(line) > width {
				t.Errorf("%q is wider than %d", line, width)
			}
		}
	}
}

func TestProgressBar_WritesNothingToAPipe(t *testing.T) {
	var out strings.Builder
	bar := NewProgressBar(&out)
	bar.Show("Checking", 1, 2)
	bar.Clear()
	if out.Len() > 0 {
		t.Errorf("the output is %q", out.String())
	}
}
