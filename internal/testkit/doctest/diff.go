package doctest

import (
	"cmp"
	"fmt"
	"strings"
)

// maxDiffLines limits the removed lines in a diff, and likewise the added lines.
const maxDiffLines = 10

// shortDiff lists the lines that only one of two different texts has.
func shortDiff(old, want string) string {
	return cmp.Or(extraLines("-", old, want)+extraLines("+", want, old), "only the order of the lines differs\n")
}

// extraLines lists the lines that text has more often than other, each after sign.
func extraLines(sign, text, other string) string {
	unmatched := map[string]int{}
	for line := range strings.Lines(other) {
		unmatched[line]++
	}
	var extra []string
	for line := range strings.Lines(text) {
		if unmatched[line]--; unmatched[line] < 0 {
			extra = append(extra, sign+" "+strings.TrimSuffix(line, "\n")+"\n")
		}
	}
	if omitted := len(extra) - maxDiffLines; omitted > 0 {
		extra = append(extra[:maxDiffLines], fmt.Sprintf("%s and %d more\n", sign, omitted))
	}
	return strings.Join(extra, "")
}
