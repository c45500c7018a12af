package wizard

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/setup"
)

func TestSocketUnit_HasTheDefaultAddress(t *testing.T) {
	t.Parallel()
	unit, err := os.ReadFile("../../../../deploy/systemd/orthanc-oauth.socket")
	if match := listenStreamLine.FindSubmatch(unit); err != nil || match == nil || string(match[1]) != setup.DefaultListen {
		t.Errorf("the unit listens on %q: %v", match, err)
	}
}

func TestServiceStartSteps_CloseThePortOnlyForANewSocketOrAddress(t *testing.T) {
	t.Parallel()
	const enable, restart = "enable --now orthanc-oauth.socket orthanc-oauth", "systemctl restart orthanc-oauth"
	for name, c := range map[string]struct {
		listen, override string
		isEnabled        bool
		want             []string // Each command contains one of these.
	}{
		"a new site":                {listen: setup.DefaultListen, want: []string{enable}},
		"a further archive":         {listen: setup.DefaultListen, isEnabled: true, want: []string{restart}},
		"localhost":                 {listen: "localhost:8043", isEnabled: true, want: []string{restart}},
		"all addresses":             {listen: "0.0.0.0:8043", isEnabled: true, want: []string{"ListenStream=8043", enable}},
		"an IPv6 address":           {listen: "[::1]:9000", want: []string{"ListenStream=[::1]:9000", enable}},
		"the site's own drop-in":    {listen: "127.0.0.1:9000", override: "127.0.0.1:9000", isEnabled: true, want: []string{restart}},
		"back to the default":       {listen: setup.DefaultListen, override: "127.0.0.1:9000", isEnabled: true, want: []string{"ListenStream=127.0.0.1:8043", enable}},
		"a port that is not chosen": {listen: "127.0.0.1:0", want: []string{restart}},
	} {
		folder := t.TempDir()
		files := map[string]string{socketDropIns + "/override.conf": "[Socket]\n# ListenStream=1\nListenStream=\nListenStream=" + c.override + "\nBacklog=10\n"}
		if c.isEnabled {
			files["sockets.target.wants/orthanc-oauth.socket"] = ""
		}
		for file, content := range files {
			file = filepath.Join(folder, file)
			if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		steps := serviceStartSteps(folder, c.listen)
		for i, want := range c.want {
			if len(steps) != len(c.want) || !strings.Contains(steps[i].Command, want) {
				t.Errorf("%s: the steps are %+v, want %q", name, steps, want)
			}
		}
	}
}
