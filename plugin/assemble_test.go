package main

import (
	"errors"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/node"
)

const goodConf = `{
	"HttpPort": 8042,
	"RegisteredUsers": {"u": "canary"},
	"DicomWeb": {
		"Root": "/dw",
		"Servers": {"pacs": ["https://old.example/", "u", "canary"]},
		"OAuth": {
			"LogLevel": "debug",
			"Proxy": {"TimeoutSeconds": 7200},
			"Servers": [{
				"Name": "pacs", "Url": "https://pacs.example/dicom-web", "TokenEndpoint": "https://idp.example/token",
				"ClientId": "orthanc", "ClientSecret": "canary-and-long-enough-for-anybody"
			}]
		}
	}
}`

// assembleNode loads conf with a node that does nothing, and returns what that was given.
func assembleNode(t *testing.T, conf string) (*plugin, *config.Config, *fakeOrthanc, error) {
	t.Helper()
	o, n := newFakeOrthanc(), newFakeNode()
	o.conf = conf
	p, err := load(o, n.with)
	if err == nil {
		t.Cleanup(p.Close)
		p.log.Debug("the level is debug")
	}
	return p, n.cfg.Config, o, err
}

func TestAssemble_TakesFromOrthancsConfigurationWhatItNeeds(t *testing.T) {
	p, conf, o, err := assembleNode(t, goodConf)
	if err != nil {
		t.Fatal(err)
	}
	if p.node == nil || p.registrar.uri != "/dw/servers" || !p.registrar.said["pacs"] {
		t.Errorf("registers at %s, has warned of %v", p.registrar.uri, p.registrar.said)
	}
	if len(conf.Servers) != 1 || len(o.logged("level is debug")) != 1 {
		t.Errorf("servers %v, log %q", conf.Servers, o.lines)
	}
	if lines := o.logged("canary"); len(lines) != 0 {
		t.Errorf("secrets logged: %q", lines)
	}
}

func TestAssemble_RefusesInOneErrorWithCodes(t *testing.T) {
	bad := strings.NewReplacer(`"https://pacs.example/dicom-web"`, `"no url"`, `"orthanc",`, `"",`).Replace(goodConf)
	_, _, _, err := assembleNode(t, bad)
	if err == nil {
		t.Fatal("accepted")
	}
	for _, want := range []string{"CFG-00", "Url", "ClientId", "pacs"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q does not say %q", err, want)
		}
	}
	if strings.Contains(err.Error(), "\n") || strings.Contains(err.Error(), "canary") {
		t.Errorf("error %q", err)
	}
}

func TestAssemble_MakesNoNodeWhenSwitchedOff(t *testing.T) {
	p, conf, o, err := assembleNode(t, strings.Replace(goodConf, `"LogLevel"`, `"Enabled": false, "LogLevel"`, 1))
	if err != nil || p.node != nil || conf != nil {
		t.Errorf("%+v, %v, %v", p, conf, err)
	}
	if len(o.lines) != 1 || len(o.logged("DicomWeb.OAuth.Enabled is false")) != 1 {
		t.Errorf("log %q", o.lines)
	}
}

func TestAssemble_PassesTheNodesErrorOn(t *testing.T) {
	inUse := errors.New("port 7946 in use")
	fail := func(node.Config) (assembly, error) { return nil, inUse }
	_, err := load(newFakeOrthanc(), fail)
	if !errors.Is(err, inUse) {
		t.Errorf("err = %v", err)
	}
}
