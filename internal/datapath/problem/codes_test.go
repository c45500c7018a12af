package problem

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/doctest"
)

// Operators look up the codes from responses and logs in this table.
func TestDocs_ErrorCodeTableIsCurrent(t *testing.T) {
	var table strings.Builder
	table.WriteString("| code | status | means | what to do |\n|---|---|---|---|\n")
	for _, code := range slices.Sorted(maps.Keys(codeInfos)) {
		info := codeInfos[code]
		fmt.Fprintf(&table, "| %s | %d | %s | %s |\n", code, info.Status, info.Summary, strings.Join(info.Advice, "; "))
	}
	doctest.CheckSection(t, "../../../docs/reference/messages.md", "codes", table.String())
}
