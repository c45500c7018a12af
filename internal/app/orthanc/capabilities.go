package orthanc

import (
	"fmt"

	"orthanc-oauth/internal/util/hint"
)

// These are minor versions of Orthanc's DICOMweb plugin.
const (
	// firstReportingRunningJobs names the server and the instances of a job once it has started.
	firstReportingRunningJobs = 18
	// firstReportingQueuedJobs names them as soon as the job is submitted.
	firstReportingQueuedJobs = 23
)

// Capabilities says which parts of resending work with this Orthanc.
type Capabilities struct {
	Known           bool // The other fields are valid. This is false until Orthanc has started.
	OrthancVersion  string
	DICOMwebVersion string
	ConcurrentJobs  int    // The number of Orthanc's job workers.
	OnlyServer      string // The server that advice names. It is empty unless exactly one is configured.

	IsSidecar        bool // The instance runs outside of Orthanc, and knows nothing about it.
	Automatic        bool // Every server is resent to automatically, because of "Resend" or its "Forward".
	TracksFailedJobs bool // Failed jobs enter the engine's backlog. Otherwise the proxy lists their uploads.
	TracksQueuedJobs bool // Jobs that are still queued at a restart enter the backlog too.
	Labels           bool // The backlog is stored as labels on the instances.
	SharedDatabase   bool // A database plugin is in use, which other Orthancs may share.
	ReadOnly         bool // Nothing can be stored, so a restart loses the backlog.
	NoJobHistory     bool // JobsHistorySize is 0.
	FixedIdentifier  bool // DatabaseServerIdentifier is set.
}

// System is Orthanc's description of itself.
type System struct {
	Version               string
	APIVersion            int
	HasLabels, ReadOnly   bool
	DatabaseBackendPlugin string
	Performance           struct{ ConcurrentJobs int } // Old versions lack it.
}

// System asks Orthanc for its description.
func (c Client) System() (system System, err error) {
	err = c.Get("/system", &system)
	return system, err
}

// Plugin describes a plugin of Orthanc.
type Plugin struct{ Version, RootURI string }

// DICOMwebPlugin fails with ErrNotFound if Orthanc has not loaded that plugin.
func (c Client) DICOMwebPlugin() (plugin Plugin, err error) {
	err = c.Get("/plugins/dicom-web", &plugin)
	return plugin, err
}

// DetectCapabilities asks Orthanc for its versions. It leaves the fields zero that follow from the configuration.
func (c Client) DetectCapabilities() (Capabilities, error) {
	system, err := c.System()
	if err != nil {
		return Capabilities{}, err
	}
	dicomWeb, err := c.DICOMwebPlugin()
	if err != nil && !IsNotFound(err) {
		return Capabilities{}, err
	}
	var minor int
	if _, err := fmt.Sscanf(dicomWeb.Version, "1.%d", &minor); err != nil {
		minor = firstReportingQueuedJobs // A build from source calls itself "mainline".
	}
	return Capabilities{
		Known: true, OrthancVersion: system.Version, DICOMwebVersion: dicomWeb.Version,
		TracksFailedJobs: minor >= firstReportingRunningJobs, TracksQueuedJobs: minor >= firstReportingQueuedJobs,
		Labels: system.HasLabels && !system.ReadOnly, SharedDatabase: system.DatabaseBackendPlugin != "", ReadOnly: system.ReadOnly,
	}, nil
}

// Limitations lists what does not work, the most serious first.
func (c Capabilities) Limitations() []hint.Warning {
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

// UsesProxyList reports whether the proxy lists the failed uploads of users and scripts, and a command has to resend them.
func (c Capabilities) UsesProxyList() bool { return c.Known && !c.TracksFailedJobs }

// RefusesForward is true for a sidecar, and for an old DICOMweb plugin together with a database plugin, which is untested.
// Forward does not need the content of jobs, because the engine marks its own.
func (c Capabilities) RefusesForward() bool {
	return c.IsSidecar || c.UsesProxyList() && c.SharedDatabase
}

// ListsEveryFailure reports whether a failed upload is certain to enter the backlog and to stay there.
func (c Capabilities) ListsEveryFailure() bool {
	return c.TracksFailedJobs && !c.ReadOnly && !c.NoJobHistory
}

// UsesLeases reports whether other Orthancs may see this one's backlog and send it.
func (c Capabilities) UsesLeases() bool { return c.Labels && c.SharedDatabase }
