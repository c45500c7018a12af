package stall

import (
	"runtime"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/testenv"
)

// The process is never suspended and its timers are punctual, but each goroutine waits 100 ms for its turn.
func TestMeter_CountsTheWaitBehindOtherGoroutines(t *testing.T) {
	testenv.SkipIfShort(t)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const busyFor = time.Second
	stop := new(Meter).Start()
	var workers sync.WaitGroup
	began := time.Now()
	for range 100 {
		workers.Go(func() {
			for time.Since(began) < busyFor {
				for turn := time.Now(); time.Since(turn) < time.Millisecond; {
				}
				runtime.Gosched()
			}
		})
	}
	workers.Wait()
	if stalled := stop(); stalled < busyFor/4 {
		t.Errorf("measured %v of %v", stalled, busyFor)
	}
}
