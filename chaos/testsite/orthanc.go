package testsite

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"syscall"
	"time"

	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/testkit/proctest"
)

// Orthanc is an Orthanc that keeps its ports, its identifier and its storage when it is started again.
type Orthanc struct {
	*proctest.Orthanc // This is the current run.
	Site              *Site
	Identifier        string // It is the DatabaseServerIdentifier.

	// These fields configure the next start. Start adds the plugin's section to the settings.
	Config proctest.OrthancConfig
	// SectionSettings has this Orthanc's own entries of that section.
	SectionSettings map[string]any

	plugin string // It is empty after RemovePlugin.
}

// NewOrthanc configures an Orthanc with the plugin, without starting it. Its settings override the site's.
func (s *Site) NewOrthanc(identifier string, settings map[string]any) *Orthanc {
	s.T.Helper()
	o := &Orthanc{Site: s, Identifier: identifier, plugin: s.Plugin}
	o.Config = proctest.OrthancConfig{
		Tools: s.Tools, Port: s.TakePort(), Plugins: []string{s.Tools.DicomWeb, s.Plugin},
		Settings: map[string]any{
			"DatabaseServerIdentifier": identifier, "StorageDirectory": s.Storage(), "IndexDirectory": s.Storage(), "SyncStorageArea": false,
		},
	}
	if s.Database != nil {
		o.Config.Plugins = append(o.Config.Plugins, s.PluginPath("libOrthancPostgreSQLIndex.so"))
		o.Config.Settings["PostgreSQL"] = s.Database.OrthancSettings()
	}
	maps.Copy(o.Config.Settings, s.Settings)
	maps.Copy(o.Config.Settings, settings)
	return o
}

// UsePlugin selects the build of the plugin for the next start.
func (o *Orthanc) UsePlugin(path string) {
	o.Config.Plugins[slices.Index(o.Config.Plugins, o.plugin)] = path
	o.plugin = path
}

// RemovePlugin leaves the plugin out from the next start on. The servers replace the site's, in the format
// of Orthanc's setting DicomWeb.Servers.
func (o *Orthanc) RemovePlugin(servers map[string]any) {
	o.Config.Plugins = slices.DeleteFunc(o.Config.Plugins, func(path string) bool { return path == o.plugin })
	o.Config.Settings["DicomWeb"] = map[string]any{"Servers": servers}
	o.plugin = ""
}

// Start starts the Orthanc, and waits until it knows the site's servers.
func (o *Orthanc) Start() {
	t := o.Site.T
	t.Helper()
	must(t, o.Launch())
	for name := range o.Site.Servers {
		Await(t, time.Minute, func() error { return o.CheckServerRegistered(t.Context(), name) })
	}
}

// Launch starts the Orthanc, and returns an error if it ends before it responds.
func (o *Orthanc) Launch() error {
	s := o.Site
	s.T.Helper()
	config := o.Config
	config.Name = fmt.Sprintf("%s-run%d", o.Identifier, len(s.Fleet.Processes()))
	config.Settings = o.settingsWithSection()
	run, err := s.Fleet.StartOrthanc(s.T.Context(), config)
	if run == nil {
		s.T.Fatal(err)
	}
	o.Orthanc = run
	s.T.Cleanup(run.Kill)
	return err
}

func (o *Orthanc) settingsWithSection() map[string]any {
	settings := maps.Clone(o.Config.Settings)
	if o.plugin == "" {
		return settings
	}
	section := o.Site.Section()
	maps.Copy(section, o.SectionSettings)
	if !o.Site.options.IsNested {
		settings["DicomWebOAuth"] = section
		return settings
	}
	dicomWeb := map[string]any{"OAuth": section}
	others, _ := settings["DicomWeb"].(map[string]any)
	maps.Copy(dicomWeb, others)
	settings["DicomWeb"] = dicomWeb
	return settings
}

// Terminate stops the Orthanc with SIGTERM, and fails the test unless it exits with 0.
func (o *Orthanc) Terminate() {
	t := o.Site.T
	t.Helper()
	must(t, o.Signal(syscall.SIGTERM))
	select {
	case <-o.Done():
	case <-time.After(cmp.Or(o.Site.options.StopGrace, time.Minute)):
		o.Kill()
	}
	if o.ExitCode() != 0 {
		t.Errorf("%s has ended with %s after SIGTERM:\n%s", o.Name, o.State(), o.Log(2000))
	}
}

// Submit starts a job that sends resources to a server, and returns its id.
func (o *Orthanc) Submit(ctx context.Context, server string, resources ...string) (string, error) {
	var submitted struct{ ID string }
	err := o.Post(ctx, "/dicom-web/servers/"+server+"/stow", map[string]any{"Resources": resources, "Synchronous": false}, &submitted)
	return submitted.ID, err
}

// Resend does what the command orthanc-oauth resend does.
func (o *Orthanc) Resend() {
	o.Site.T.Helper()
	must(o.Site.T, o.Post(o.Site.T.Context(), "/dicomweb-oauth/resend", struct{}{}, nil))
}

// Unsent returns the first page of the list of unsent studies.
func (o *Orthanc) Unsent() (admin.UnsentList, error) {
	var response struct{ Data admin.UnsentList }
	err := o.Get(o.Site.T.Context(), "/dicomweb-oauth/unsent", &response)
	return response.Data, err
}

// JobStates returns the states of the jobs that Orthanc remembers.
func (o *Orthanc) JobStates() (states []string, err error) {
	var jobs []struct{ State string }
	err = o.Get(o.Site.T.Context(), "/jobs?expand", &jobs)
	for _, job := range jobs {
		states = append(states, job.State)
	}
	return states, err
}

// CheckIdle returns an error if a job is queued or running.
func (o *Orthanc) CheckIdle() error {
	states, err := o.JobStates()
	if slices.Contains(states, "Pending") || slices.Contains(states, "Running") {
		return fmt.Errorf("%s still has open jobs", o.Name)
	}
	return err
}
