package demo

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"orthanc-oauth/internal/testkit/proctest"
)

// sectionStart begins the OAuth section, which is the last key in the playground's orthanc.json.
const sectionStart = `"DicomWebOAuth": {`

// sidecarSettings are the settings that only a sidecar needs. Its admin routes have the port that an Orthanc
// would have, so that most commands of the tutorial are the same for both.
const sidecarSettings = `
    "Listen": "127.0.0.1:${DICOMWEB_PORT}",
    "UsersFile": "${FOLDER}/` + usersFile + `",
    "AdminListen": "127.0.0.1:${HTTP_PORT}",
    "AdminTokenFile": "${FOLDER}/` + adminTokenFile + `",
`

// playgroundSidecars runs the playground with sidecars, which require the same logins as in production.
type playgroundSidecars struct {
	*sidecarDeployment
	ports      playgroundPorts
	adminToken string
}

// adaptConfig keeps only the OAuth section, adds the listeners, and writes the files with their logins.
func (d *playgroundSidecars) adaptConfig(config string) (string, error) {
	_, section, found := strings.Cut(config, sectionStart)
	if !found {
		return "", fmt.Errorf("the playground's configuration must contain %s", sectionStart)
	}
	err := writeAll(d.fleet, map[string]string{usersFile: d.users, adminTokenFile: d.adminToken})
	return "{\n  " + sectionStart + sidecarSettings + section, err
}

func (d *playgroundSidecars) startFromFile(ctx context.Context, i int, file string, env []string) (instance, error) {
	sidecar, err := d.fleet.StartSidecarFromFile(ctx, proctest.SidecarConfig{
		Binary: d.binary, Name: instanceName(i), User: d.user, Password: d.password, Token: d.adminToken,
		Env: append(env, "DICOMWEB_PORT="+strconv.Itoa(d.ports.dicomweb[i])),
	}, file, d.ports.dicomweb[i], d.ports.http[i])
	if err != nil {
		return nil, err
	}
	return &sidecarInstance{sidecar}, nil
}

func (d *playgroundSidecars) clientSettings() clientSettings {
	body, contentType := proctest.StowBody(makeStudy(1, 1))
	return clientSettings{
		sendPorts:       d.ports.dicomweb,
		sendPath:        "/" + archive + "/studies",
		sendBody:        body,
		sendContentType: contentType,
		sendLogin:       d.user + ":" + d.password,
		adminToken:      d.adminToken,
	}
}
