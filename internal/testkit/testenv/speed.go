package testenv

import (
	"runtime"
	"runtime/debug"
	"testing"
)

// SkipIfShort leaves a test that needs much processor time to make test-real. make test passes
// -short to go test.
func SkipIfShort(t testing.TB) {
	t.Helper()
	RequireFullRun(t, "much processor time")
}

// TuneForVirtualTime saves processor time in a package whose tests simulate fleets in synctest
// bubbles. TestMain calls it. The goroutines of a bubble mostly run one after the other, so further
// processors would only spin, and the heap is so small that it would be collected all the time.
func TuneForVirtualTime() {
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(800)
}
