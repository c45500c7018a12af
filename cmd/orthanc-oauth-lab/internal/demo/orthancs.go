package demo

import (
	"context"
	"fmt"
	"strings"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// orthancDeployment runs real Orthancs, each with the DICOMweb plugin and the OAuth plugin.
type orthancDeployment struct {
	fleet         *proctest.Fleet
	tools         proctest.Tools
	plugin        string
	sampleStudies []proctest.Study
}

func newOrthancDeployment(f *proctest.Fleet, tools proctest.Tools, plugin string) (*orthancDeployment, error) {
	all, err := proctest.ReadStudies(tools.Dicom)
	if err != nil {
		return nil, err
	}
	c := &orthancDeployment{fleet: f, tools: tools, plugin: plugin}
	for _, s := range all {
		if n := len(s.Instances); n >= 2 && n <= 20 { // small enough to keep the demo fast
			c.sampleStudies = append(c.sampleStudies, s)
		}
	}
	if len(c.sampleStudies) < len(c.instanceNames()) {
		return nil, fmt.Errorf("only %d suitable studies in %s", len(c.sampleStudies), tools.Dicom)
	}
	return c, nil
}

func (d *orthancDeployment) instanceKind() string { return "Orthanc" }
func (d *orthancDeployment) instanceNames() []string {
	return []string{"orthanc-a", "orthanc-b", "orthanc-c", "orthanc-d"}
}
func (d *orthancDeployment) studies() []proctest.Study { return d.sampleStudies }

// startArchive starts another Orthanc as the archive, with a password that only the gate knows.
func (d *orthancDeployment) startArchive(ctx context.Context) (idptest.GateConfig, error) {
	base, err := d.fleet.StartArchive(ctx, d.tools, newPassword())
	return idptest.GateConfig{Upstream: base}, err
}

func (d *orthancDeployment) start(ctx context.Context, name string, section map[string]any) (instance, error) {
	o, err := d.fleet.StartOrthanc(ctx, proctest.OrthancConfig{
		Tools:   d.tools,
		Name:    name,
		Plugins: []string{d.tools.DicomWeb, d.plugin},
		Settings: map[string]any{"DicomWeb": map[string]any{
			"Enable": true,
			"Root":   "/dicom-web/",
			"OAuth":  section,
		}},
	})
	if err != nil {
		return nil, err
	}
	return &orthancInstance{o}, nil
}

// orthancInstance is one Orthanc. The demo transfers studies only through Orthanc's own DICOMweb
// routes.
type orthancInstance struct{ *proctest.Orthanc }

func (o *orthancInstance) pid() int               { return o.Pid }
func (o *orthancInstance) kill()                  { o.Kill() }
func (o *orthancInstance) admin() proctest.Client { return o.Client }

func (o *orthancInstance) ready(ctx context.Context) error {
	return o.CheckServerRegistered(ctx, archive)
}

func (o *orthancInstance) send(ctx context.Context, study proctest.Study) error {
	return o.Stow(ctx, archive, study)
}

func (o *orthancInstance) retrieve(ctx context.Context, study proctest.Study) (int, error) {
	return o.Retrieve(ctx, archive, study)
}

func (o *orthancInstance) query(ctx context.Context, study proctest.Study) (int, error) {
	return o.Query(ctx, archive, study)
}

// patientName returns a study's patient name for display, without DICOM's separators.
func patientName(s proctest.Study) string {
	return strings.TrimSpace(strings.ReplaceAll(s.Patient, "^", " "))
}
