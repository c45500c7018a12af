package main

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/delivery/resend"
)

func backgroundStopWith(c resend.Capabilities) *backgroundStop {
	return &backgroundStop{log: slog.New(slog.DiscardHandler), capabilities: func() resend.Capabilities { return c }, done: make(chan struct{})}
}

func TestBackgroundStop_KeepsThePortsOpenOnlyForAMoment(t *testing.T) {
	const moment = 250 * time.Millisecond
	for _, duration := range []time.Duration{0, 100 * time.Millisecond, time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			s := backgroundStopWith(resend.Capabilities{Known: true, TracksFailedJobs: true, TracksQueuedJobs: true})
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

func TestBackgroundStop_StaysInTheCallbackUnlessQueuedJobsAreCancelled(t *testing.T) {
	for name, capabilities := range map[string]resend.Capabilities{"Debian 13": {Known: true, TracksFailedJobs: true}, "not yet known": {}} {
		synctest.Test(t, func(t *testing.T) {
			s := backgroundStopWith(capabilities)
			startedAt := time.Now()
			isStillRunning := s.Begin(func() { time.Sleep(time.Hour) })
			if waited := time.Since(startedAt); isStillRunning || waited != time.Hour {
				t.Errorf("%s: Begin returns %v after %v", name, isStillRunning, waited)
			}
			s.Wait()
		})
	}
}
