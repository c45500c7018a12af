package problem

import (
	"fmt"
	"testing"

	"orthanc-oauth/internal/testkit/compattest"
)

func TestPromise_ErrorCodes(t *testing.T) {
	var lines []string
	for code, info := range codeInfos {
		lines = append(lines, fmt.Sprintf("%s = %d %s %s", code, info.Status, info.Category, info.Severity))
	}
	compattest.CheckOffered(t, "code", lines)
}
