package demo

import (
	"context"
	"fmt"
	"strings"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// orthancs is the cast of real Orthancs, each with the DICOMweb plugin and ours.
type orthancs struct {
	fleet  *proctest.Fleet
	tools  proctest.Tools
	plugin string
	chosen []proctest.Study
}

func newOrthancs(f *proctest.Fleet, tools proctest.Tools, plugin string) (*orthancs, error) {
	all, err := proctest.Studies(tools.Dicom)
	if err != nil {
		return nil, err
	}
	c := &orthancs{fleet: f, tools: tools, plugin: plugin}
	for _, s := range all {
		if n := len(s.Instances); n >= 2 && n <= 20 { // studies to look at, not to wait for
			c.chosen = append(c.chosen, s)
		}
	}
	if len(c.chosen) < len(c.names()) {
		return nil, fmt.Errorf("only %d suitable studies in %s", len(c.chosen), tools.Dicom)
	}
	return c, nil
}

func (c *orthancs) noun() string { return "Orthanc" }
func (c *orthancs) names() []string {
	return []string{"orthanc-a", "orthanc-b", "orthanc-c", "orthanc-d"}
}
func (c *orthancs) studies() []proctest.Study { return c.chosen }

// remote is a further Orthanc, with a password that only the gate knows.
func (c *orthancs) remote(ctx context.Context) (idptest.GateConfig, error) {
	base, err := c.fleet.Archive(ctx, c.tools, newPassword())
	return idptest.GateConfig{Upstream: base}, err
}

func (c *orthancs) start(ctx context.Context, name string, section map[string]any) (instance, error) {
	o, err := c.fleet.Orthanc(ctx, proctest.OrthancConfig{
		Tools:   c.tools,
		Name:    name,
		Plugins: []string{c.tools.DicomWeb, c.plugin},
		Settings: map[string]any{"DicomWeb": map[string]any{
			"Enable": true,
			"Root":   "/dicom-web/",
			"OAuth":  section,
		}},
	})
	if err != nil {
		return nil, err
	}
	return &orthanc{o}, nil
}

// orthanc is one Orthanc, used through its own DICOMweb routes only.
type orthanc struct{ *proctest.Orthanc }

func (o *orthanc) pid() int               { return o.Pid }
func (o *orthanc) kill()                  { o.Kill() }
func (o *orthanc) admin() proctest.Client { return o.Client }

func (o *orthanc) ready(ctx context.Context) error { return o.Knows(ctx, archive) }

func (o *orthanc) send(ctx context.Context, study proctest.Study) error {
	return o.Stow(ctx, archive, study)
}

func (o *orthanc) retrieve(ctx context.Context, study proctest.Study) (int, error) {
	return o.Retrieve(ctx, archive, study)
}

func (o *orthanc) query(ctx context.Context, study proctest.Study) (int, error) {
	return o.Query(ctx, archive, study)
}

// patient is a name to show, without DICOM's separators.
func patient(s proctest.Study) string {
	return strings.TrimSpace(strings.ReplaceAll(s.Patient, "^", " "))
}
