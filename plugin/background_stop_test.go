package main

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackgroundStop_KeepsThePortsOpenOnlyForAMoment(t *testing.T) {
	const moment = 250 * time.Millisecond
	for _, duration := range []time.Duration{0, 100 * time.Millisecond, time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			s := &backgroundStop{log: slog.New(slog.DiscardHandler), done: make(chan struct{})}
			startedAt := time.Now()
			isStillRunning := s.Begin(func() { time.Sleep(duration) })
			if waited := time.Since(startedAt); waited != min(duration, moment) || isStillRunning != (duration > moment) {
				t.Errorf("for a stop of %v, Begin returns %v after %v", duration, isStillRunning, waited)
			}
			s.Wait()
			if waited := time.Since(startedAt); waited != duration {
				t.Errorf("for a stop of %v, Wait returns after %v", duration, waited)
			}
		})
	}
}
