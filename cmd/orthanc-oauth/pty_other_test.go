//go:build !linux

package main

import (
	"os"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// openPTY ends the test, because opening a pseudo-terminal is implemented only for Linux.
func openPTY(t *testing.T) (ours, theirs *os.File) {
	t.Helper()
	testenv.RequireFullRun(t, "a pseudo-terminal")
	testenv.SkipOnWindows(t, "a Windows console interprets escape sequences itself, so the test cannot see them")
	testenv.SkipOrFail(t, "needs the pseudo-terminals of Linux")
	return nil, nil
}
