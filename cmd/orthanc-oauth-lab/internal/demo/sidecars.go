package demo

import (
	"context"
	"fmt"

	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// sidecarDeployment is for machines without Orthanc. It runs sidecars as real processes, and a
// small DICOMweb server as the archive.
type sidecarDeployment struct {
	fleet            *proctest.Fleet
	binary           string
	target           *idptest.Target
	generatedStudies []proctest.Study

	// All sidecars share one user, because hashing a password is deliberately slow.
	user, password, users string
}

func newSidecarDeployment(f *proctest.Fleet, binary string) *sidecarDeployment {
	c := &sidecarDeployment{fleet: f, binary: binary, target: idptest.NewTarget(idptest.TargetConfig{})}
	for n := range c.instanceNames() {
		c.generatedStudies = append(c.generatedStudies, makeStudy(n+1, 3+n))
	}
	return c
}

// makeStudy generates a study of secondary capture images.
func makeStudy(number, instances int) proctest.Study {
	const root = "1.2.826.0.1.3680043.10.1337" // a UID prefix that means nothing outside the demo
	s := proctest.Study{UID: fmt.Sprintf("%s.%d", root, number), Patient: fmt.Sprintf("Demo^Patient %d", number), Modality: "OT"}
	for n := range instances {
		d := idptest.Instance{
			Class:       "1.2.840.10008.5.1.4.1.1.7", // Secondary Capture Image Storage
			SOP:         fmt.Sprintf("%s.1.%d", s.UID, n+1),
			Series:      s.UID + ".1",
			Study:       s.UID,
			StudyDate:   "20240229",
			Modality:    s.Modality,
			PatientName: s.Patient,
			PatientID:   fmt.Sprintf("DEMO-%d", number),
		}
		d.Raw = d.Encode(512)
		s.Instances = append(s.Instances, d)
	}
	return s
}

func (d *sidecarDeployment) instanceKind() string { return "sidecar" }
func (d *sidecarDeployment) instanceNames() []string {
	return []string{"sidecar-a", "sidecar-b", "sidecar-c", "sidecar-d"}
}
func (d *sidecarDeployment) studies() []proctest.Study { return d.generatedStudies }

func (d *sidecarDeployment) startArchive(context.Context) (idptest.GateConfig, error) {
	d.user, d.password = "modality", newPassword()
	hash, err := httpauth.HashPassword(d.password)
	if err != nil {
		return idptest.GateConfig{}, err
	}
	d.users = d.user + ":" + hash + "\n"
	return idptest.GateConfig{Handler: d.target}, nil
}

func (d *sidecarDeployment) start(ctx context.Context, name string, section map[string]any) (instance, error) {
	s, err := d.fleet.StartSidecar(ctx, proctest.SidecarConfig{
		Binary: d.binary, Name: name, Section: section,
		Users: d.users, User: d.user, Password: d.password, Token: newSecret(),
	})
	if err != nil {
		return nil, err
	}
	return &sidecarInstance{s}, nil
}

// sidecarInstance is one sidecar. The demo transfers studies through its data path.
type sidecarInstance struct{ *proctest.Sidecar }

func (s *sidecarInstance) pid() int                    { return s.Pid }
func (s *sidecarInstance) kill()                       { s.Kill() }
func (s *sidecarInstance) admin() proctest.Client      { return s.Client }
func (s *sidecarInstance) ready(context.Context) error { return nil } // start has already waited for it

func (s *sidecarInstance) send(ctx context.Context, study proctest.Study) error {
	return s.Stow(ctx, archive, study)
}

func (s *sidecarInstance) retrieve(ctx context.Context, study proctest.Study) (int, error) {
	return s.Retrieve(ctx, archive, study)
}

func (s *sidecarInstance) query(ctx context.Context, study proctest.Study) (int, error) {
	return s.Query(ctx, archive, study)
}
