//go:build !linux

package main

import (
	"os"
	"testing"

	"orthanc-oauth/internal/needs"
)

// terminal ends the test, because each system opens pseudo-terminals in its own way.
func terminal(t *testing.T) (ours, theirs *os.File) {
	t.Helper()
	needs.Missing(t, "needs the pseudo-terminals of Linux")
	return nil, nil
}
