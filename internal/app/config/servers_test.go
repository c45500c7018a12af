package config

import (
	"testing"
	"time"
)

func TestStallTimeout_TimeoutOnlyLengthensTheLimitOfASidecar(t *testing.T) {
	users := writeFile(t, "users", "only-read-when-the-sidecar-starts")
	for name, c := range map[string]struct {
		serverKeys, sectionKeys string
		sidecar, plugin         time.Duration // 0 means the default of five minutes
	}{
		"nothing is set":        {},
		"small Timeout":         {`"Timeout": 3,`, ``, 5 * time.Minute, 3 * time.Second},
		"large Timeout":         {`"Timeout": 900,`, ``, 15 * time.Minute, 15 * time.Minute},
		"small TimeoutSeconds":  {``, `"Proxy": {"TimeoutSeconds": 2},`, 2 * time.Second, 2 * time.Second},
		"Timeout is the longer": {`"Timeout": 9,`, `"Proxy": {"TimeoutSeconds": 2},`, 9 * time.Second, 9 * time.Second},
		"Timeout is shorter":    {`"Timeout": 3,`, `"Proxy": {"TimeoutSeconds": 900},`, 15 * time.Minute, 3 * time.Second},
	} {
		text := withServer(c.serverKeys, c.sectionKeys+`"UsersFile": "`+users+`", "AdminTokenFile": "`+users+`",`)
		for sidecar, want := range map[bool]time.Duration{true: c.sidecar, false: c.plugin} {
			if got := mustParse(t, text, Options{Sidecar: sidecar}).Servers[0].StallTimeout; got != want {
				t.Errorf("%s, sidecar %v: the limit is %v, want %v", name, sidecar, got, want)
			}
		}
	}
}
