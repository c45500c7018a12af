package orthanc

import "fmt"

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
