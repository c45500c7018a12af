package redis

import (
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/doctest"
)

func TestDocs_RedisReasonsMatchTheCode(t *testing.T) {
	var names []string
	for _, reason := range reasonTable {
		names = append(names, reason.name)
	}
	slices.Sort(names)
	doctest.CheckSection(t, "../../docs/reference/messages.md", "redis", "`"+strings.Join(names, "`, `")+"`\n")
}
