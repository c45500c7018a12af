package demo

import (
	"context"
	"fmt"
	"sync"

	"orthanc-oauth/internal/testkit/proctest"
)

// playgroundOrthancs runs the playground with real Orthancs.
type playgroundOrthancs struct {
	*orthancDeployment
	ports playgroundPorts

	mu      sync.Mutex
	studyID string // It is the same in every Orthanc.
}

func (d *playgroundOrthancs) adaptConfig(config string) (string, error) { return config, nil }

// startFromFile also stores the study that the user will send.
func (d *playgroundOrthancs) startFromFile(ctx context.Context, i int, file string, env []string) (instance, error) {
	orthanc, err := d.fleet.StartOrthancFromFile(ctx, proctest.OrthancConfig{
		Tools: d.tools, Name: instanceName(i), Port: d.ports.http[i],
		Env: append(env, "DICOMWEB_PLUGIN="+d.tools.DicomWeb, "OAUTH_PLUGIN="+d.plugin),
	}, file)
	if err != nil {
		return nil, err
	}
	studyID, err := orthanc.ImportStudy(ctx, d.studies()[0])
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.studyID = studyID
	return &orthancInstance{orthanc}, nil
}

func (d *playgroundOrthancs) clientSettings() clientSettings {
	d.mu.Lock()
	defer d.mu.Unlock()
	return clientSettings{
		sendPorts: d.ports.http,
		sendPath:  "/dicom-web/servers/" + archive + "/stow",
		// A synchronous request can fail on a busy machine, although its job succeeds.
		sendBody:        fmt.Appendf(nil, `{"Resources": [%q], "Synchronous": false}`, d.studyID),
		sendContentType: "application/json",
	}
}
