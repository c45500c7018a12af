// Package gctune decides how much of it may pile up in this process before it is
// collected.
//
// The runtime's rule is a percentage of what is in use, and one percentage does not fit
// both of what happens here. Four large uploads keep 16 MiB for a replay: at the
// runtime's own 100% Orthanc grew by 46 MiB, at 25% by 25. Small requests let go of
// 30 KiB each while 3 MiB are in use: at 25% they cause hundreds of collections a
// second, which take a quarter of the time.
//
// An operator who sets GOGC gets the runtime's rule with that percentage instead.
package gctune

import (
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"sync"
)

const (
	// minHeapGoal is how large the heap may grow in any case, in bytes. The runtime needs about
	// 10 MiB beside it.
	minHeapGoal = 12 << 20
	// minGCPercent of what is in use may pile up where that is more than room.
	minGCPercent = 25
)

// Limit sets the rule for the rest of the process's life, unless the environment has chosen
// another one. It may be called more than once.
var Limit = sync.OnceFunc(func() {
	if !chosenByOperator() {
		adjustGCPercent()
	}
})

// chosenByOperator reports whether GOGC holds a setting to obey. A collector that is turned off
// without GOMEMLIMIT would let the heap grow until the kernel kills Orthanc, so that is not obeyed.
func chosenByOperator() bool {
	setting := os.Getenv("GOGC")
	// The runtime reads 32 bits, ignores anything else, and treats a negative number as "off".
	number, err := strconv.ParseInt(setting, 10, 32)
	switch {
	case setting == "off", err == nil && number < 0:
		return debug.SetMemoryLimit(-1) != math.MaxInt64 // A negative argument only reads the limit.
	default:
		return err == nil && setting[0] != '+' // The runtime does not accept a plus sign.
	}
}

// gcSentinel is an object that nobody holds, so that its end tells of a collection.
type gcSentinel struct{ _ *gcSentinel }

// adjustGCPercent turns room into a percentage of what the last collection has left, and comes
// back after the next one.
func adjustGCPercent() {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	debug.SetGCPercent(gcPercentFor(live[0].Value.Uint64()))
	runtime.AddCleanup(new(gcSentinel), func(struct{}) { adjustGCPercent() }, struct{}{})
}

// maxGCPercent is the percentage that gives room to the smallest heaps: the runtime multiplies
// it with 4 MiB where less than that is in use.
const maxGCPercent = minHeapGoal * 100 / (4 << 20)

// gcPercentFor returns how much may pile up beside so many bytes in use.
func gcPercentFor(live uint64) int {
	if live >= minHeapGoal {
		return minGCPercent
	}
	return min(maxGCPercent, max(minGCPercent, int((minHeapGoal-live)*100/max(live, 1)))) //nolint:gosec // at most 100 times room
}
