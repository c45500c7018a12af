package problem

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/doctest"
)

// Operators look up what an answer or the log names.
func TestDocs_ErrorCodesAreThoseOfTheCode(t *testing.T) {
	var table strings.Builder
	table.WriteString("| code | status | means | what to do |\n|---|---|---|---|\n")
	for _, code := range slices.Sorted(maps.Keys(kinds)) {
		k := kinds[code]
		fmt.Fprintf(&table, "| %s | %d | %s | %s |\n", code, k.Status, k.Summary, strings.Join(k.Do, "; "))
	}
	doctest.Hold(t, "../../../docs/operations/messages.md", "codes", table.String())
}
