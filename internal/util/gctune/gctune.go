// Package gctune adjusts GOGC after each garbage collection: the heap may grow to 12 MiB or by 25%,
// whichever is more.
//
// The runtime lets the heap grow by a fixed percentage of the live heap, and no single percentage
// suits both of our workloads. Four large uploads keep 16 MiB in replay buffers: Orthanc then grew
// by 46 MiB at the default of 100%, and by 25 MiB at 25%. Small requests leave 30 KiB of garbage
// each with a live heap of 3 MiB: at 25% they cause hundreds of collections a second, which take a
// quarter of the time.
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
	// minHeapGoal is the size in bytes to which the heap may always grow. The runtime needs about
	// 10 MiB in addition.
	minHeapGoal = 12 << 20
	// minGCPercent is the lowest GOGC value that is set. It applies to large heaps.
	minGCPercent = 25
)

// Limit turns the tuning on for the rest of the process's life, unless the operator has set GOGC.
// It may be called more than once.
var Limit = sync.OnceFunc(func() {
	if !isGOGCSetByOperator() {
		adjustGCPercentAfterEachGC()
	}
})

// isGOGCSetByOperator reports whether GOGC holds a setting to obey. GOGC=off is obeyed only
// together with GOMEMLIMIT, because the heap would otherwise grow until the kernel kills Orthanc.
func isGOGCSetByOperator() bool {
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

// gcSentinel is an unreferenced object whose cleanup signals that a collection has run.
type gcSentinel struct{ _ *gcSentinel }

// adjustGCPercentAfterEachGC sets GOGC for the live heap that the last collection has left, and arranges to be
// called again after the next collection.
func adjustGCPercentAfterEachGC() {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	debug.SetGCPercent(gcPercentFor(live[0].Value.Uint64()))
	runtime.AddCleanup(new(gcSentinel), func(struct{}) { adjustGCPercentAfterEachGC() }, struct{}{})
}

// maxGCPercent is the highest GOGC value that is set. The runtime's minimum heap goal is GOGC
// percent of 4 MiB, so this value gives even the smallest heap a goal of minHeapGoal.
const maxGCPercent = minHeapGoal * 100 / (4 << 20)

// gcPercentFor returns the GOGC value for a live heap of this many bytes.
func gcPercentFor(live uint64) int {
	if live >= minHeapGoal {
		return minGCPercent
	}
	return min(maxGCPercent, max(minGCPercent, int((minHeapGoal-live)*100/max(live, 1)))) //nolint:gosec // at most 100 times minHeapGoal
}
