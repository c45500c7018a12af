package problem

import (
	"fmt"
	"testing"

	"orthanc-oauth/internal/testkit/compattest"
)

func TestPromise_ErrorCodes(t *testing.T) {
	var lines []string
	for code, k := range kinds {
		lines = append(lines, fmt.Sprintf("%s = %d %s %s", code, k.Status, k.Category, k.Severity))
	}
	compattest.Hold(t, "code", lines)
}
