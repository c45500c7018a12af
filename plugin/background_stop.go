package main

import (
	"context"
	"log/slog"
	"time"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/util/taskgroup"
)

// quickStopTimeout is how long a backgroundStop may keep Orthanc from closing its ports. An idle
// plugin stops within this time, and then does not depend on the order of Orthanc's later steps.
const quickStopTimeout = 250 * time.Millisecond

// backgroundStop lets a slow stop of the plugin continue while Orthanc closes its ports.
//
// Orthanc ends Lua, calls the plugins' stop callbacks, and closes its ports only when those have
// returned. A Lua script therefore misses every image that arrives while our callback runs. So the
// callback returns early, submits an empty job of the type DicomWebOAuthStop, and the next change callback
// waits for the stop. From 1.12.2 on, Orthanc reports the job from another thread, closes its ports meanwhile,
// and waits for that thread before it ends its jobs and closes its database.
type backgroundStop struct {
	log          *slog.Logger
	capabilities func() resend.Capabilities // They are known only after Orthanc has started.
	done         chan struct{}
}

// newBackgroundStop returns nil if the stop must stay inside Orthanc's stop callback. Only a site's own
// Lua script gains from leaving it, because Forward and forward.lua catch up after the start. A Python
// script rules it out, because the Python plugin can abort at the exit if an event follows its own stop.
// Only a file in LuaScripts counts, so neither a handler in forward.lua nor an uploaded script does.
func newBackgroundStop(conf *config.Config, capabilities func() resend.Capabilities, log *slog.Logger) *backgroundStop {
	if conf.Orthanc.PythonScript != "" || !conf.HasCustomLuaScript() {
		return nil
	}
	return &backgroundStop{log: log, capabilities: capabilities, done: make(chan struct{})}
}

// Begin runs stop in a goroutine, and waits for it up to quickStopTimeout.
//
// Before DICOMweb 1.23, it waits until the stop has ended. The plugin cannot identify queued uploads there,
// and so does not cancel them. They need the time in which the ports close to fail, because Orthanc
// crashes if one is left.
func (s *backgroundStop) Begin(stop func()) (isStillRunning bool) {
	cancelsQueuedJobs := s.capabilities().TracksQueuedJobs
	taskgroup.New(s.log).Go("stop", func(context.Context) {
		defer close(s.done)
		stop()
	})
	if !cancelsQueuedJobs {
		s.Wait()
		return false
	}
	select {
	case <-s.done:
		return false
	case <-time.After(quickStopTimeout):
		return true
	}
}

// Wait follows Begin, and returns when the stop has ended.
func (s *backgroundStop) Wait() { <-s.done }
