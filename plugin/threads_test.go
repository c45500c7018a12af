package main

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitLimits_AFifthOfTheThreadsMayWait(t *testing.T) {
	for configuration, want := range map[string]int{
		`{}`:                        10,
		`{"HttpThreadsCount": 200}`: 40,
		`{"HttpThreadsCount": 9}`:   1,
		`{"HttpThreadsCount": 1}`:   1,
	} {
		if got := waitLimits([]byte(configuration)).MaxWaiters; got != want {
			t.Errorf("%s: %d transfers may wait, want %d", configuration, got, want)
		}
	}
}

func TestThreadMonitor_ReportsOnlyALastingShortage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var busy int
		monitor := &threadMonitor{maxBusy: 40, countBusy: func() int { return busy }}
		for i, step := range []struct {
			after      time.Duration
			busy       int
			overloaded bool
		}{
			{0, 40, false},
			{time.Second, 40, false},
			{time.Second, 41, false}, // A burst begins.
			{threadShortageTime / 2, 10, false},
			{threadShortageTime / 2, 50, false}, // A shortage begins.
			{threadShortageTime, 41, true},
			{time.Second, 41, true},
			{time.Hour, 41, false}, // Nothing is known about the time in between.
			{threadShortageTime, 41, true},
			{threadSampleInterval, 40, false},
		} {
			time.Sleep(step.after)
			busy = step.busy
			if got := monitor.isOverloaded(); got != step.overloaded {
				t.Errorf("step %d: overloaded is %v, want %v", i, got, step.overloaded)
			}
		}
	})
}
