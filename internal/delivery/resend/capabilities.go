package resend

import (
	"context"
	"fmt"
	"log/slog"

	"orthanc-oauth/internal/util/hint"
)

// Capabilities returns what works with this Orthanc.
func (e *Engine) Capabilities() Capabilities {
	e.rt.Lock()
	defer e.rt.Unlock()
	caps := e.rt.CapabilitiesLocked()
	caps.Automatic = e.servers.AreAllAutomatic()
	caps.OnlyServer = e.servers.OnlyName()
	return caps
}

// detectCapabilities asks Orthanc for its versions, unless they are already known.
func (s *state) detectCapabilities() error {
	if s.rt.Capabilities().Known {
		return nil
	}
	caps, err := s.rt.Client.DetectCapabilities()
	if err != nil {
		return err
	}
	caps.ConcurrentJobs = s.cfg.ConcurrentJobs
	caps.NoJobHistory = s.cfg.NoJobHistory
	caps.FixedIdentifier = s.cfg.FixedIdentifier
	s.rt.Lock()
	defer s.rt.Unlock()
	s.rt.SetCapabilitiesLocked(caps)
	s.backlog.SetCapabilities(caps)
	return nil
}

// logLimitations warns only operators who rely on automatic resending.
func (e *Engine) logLimitations() {
	level := slog.LevelInfo
	if e.Capabilities().Automatic {
		level = slog.LevelWarn
	}
	for _, limit := range LimitationsOf(e.Capabilities()) {
		e.rt.Log.Log(context.Background(), level, "some failed uploads cannot be resent with this Orthanc", "reason", limit.Text, "hint", limit.Advice)
	}
}

// LimitationsOf lists what does not work with an Orthanc, the most serious first.
func LimitationsOf(c Capabilities) []hint.Warning {
	if !c.Known || c.IsSidecar {
		return nil
	}
	var list []hint.Warning
	switch {
	case !c.TracksFailedJobs:
		list = append(list, hint.Warning{
			Text: fmt.Sprintf("the uploads of users and scripts are resent only by the command resend, and those that a restart of Orthanc drops are not shown as unsent, because version %s of the DICOMweb plugin does not report what a job sends", c.DICOMwebVersion),
			Advice: "upgrade the DICOMweb plugin: version 1.18 or newer can resend them automatically, and 1.23 or newer also lists the jobs that were queued when Orthanc stopped; " +
				`until then, let the job queue empty before a restart, and do not use Orthanc's "Resubmit", which skips images; ` +
				"after a restart, the command send can send the missing studies that belong in this archive, and verify finds them",
		})
	case !c.TracksQueuedJobs:
		list = append(list, hint.Warning{
			Text:   fmt.Sprintf("jobs that are still queued when Orthanc stops cannot be resent, because version %s of the DICOMweb plugin reports what a job sends only once it runs", c.DICOMwebVersion),
			Advice: "wait until Orthanc's job queue is empty before a restart, and set JobsHistorySize to 1000 if scripts queue hundreds of jobs; or upgrade to version 1.23 or newer of the DICOMweb plugin; failed uploads can already be resent with your version",
		})
	}
	switch {
	case c.ReadOnly:
		list = append(list, hint.Warning{Text: "unsent studies are forgotten at a restart, because Orthanc is ReadOnly", Remedy: hint.Do("run {command} before you restart Orthanc", hint.Command{"resend"})})
	case !c.TracksFailedJobs:
	case c.SharedDatabase && !c.Labels:
		list = append(list, hint.Warning{
			Text:   "other Orthancs on this database cannot take over unsent studies, because the database does not support labels",
			Advice: "give each Orthanc its own fixed DatabaseServerIdentifier, or upgrade Orthanc and its database plugin",
		})
	case c.SharedDatabase && !c.FixedIdentifier:
		list = append(list, hint.Warning{
			Text:   "jobs that are queued or running when Orthanc crashes are forgotten if it restarts with another network address or port, because DatabaseServerIdentifier is not set",
			Advice: "give each Orthanc a fixed DatabaseServerIdentifier",
		})
	}
	if c.TracksFailedJobs && c.NoJobHistory {
		list = append(list, hint.Warning{Text: "jobs that fail at once may be missed, because JobsHistorySize is 0", Advice: "set JobsHistorySize to 10 or more"})
	}
	return list
}
