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

func TestThreadMonitor_ReportsOnlyAShortageThatWaitingCallersCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var connections connectionCount
		monitor := &threadMonitor{threads: 50, minFree: 10, count: func() connectionCount { return connections }}
		for sample, want := range map[connectionCount]bool{
			{total: 40, stalled: 40}: false,
			{total: 41, stalled: 41}: true,
			{total: 43, stalled: 1}:  false,
			{total: 47, stalled: 5}:  true,
			{total: 70, stalled: 0}:  false,
			{total: 70, stalled: 1}:  true,
		} {
			connections = sample
			time.Sleep(threadSampleInterval)
			if got := monitor.isOverloaded(); got != want {
				t.Errorf("%+v: overloaded is %v, want %v", sample, got, want)
			}
		}
	})
}
