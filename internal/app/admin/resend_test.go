package admin

import (
	"net/http"
	"testing"
)

func TestResend_SelectsWhatTheRequestNames(t *testing.T) {
	for target, expected := range map[string]struct {
		status   int
		selected *selection
	}{
		"resend":                     {200, &selection{}},
		"servers/my%20pacs/resend":   {200, &selection{server: "my pacs"}},
		"jobs/7f2d/resend":           {200, &selection{job: "7f2d"}},
		"resend?server=my+pacs":      {200, &selection{server: "my pacs"}},
		"resend?job=7f2d":            {200, &selection{job: "7f2d"}},
		"servers/a/resend?server=b":  {200, &selection{server: "a"}},
		"servers/unknown/resend":     {404, &selection{server: "unknown"}},
		"jobs/unknown/resend":        {404, &selection{job: "unknown"}},
		"servers//resend":            {404, nil},
		"jobs//resend":               {404, nil},
		"servers/a/b/resend":         {404, nil},
		"jobs/7f2d/invalidate":       {404, nil},
		"servers/a/jobs/7f2d/resend": {404, nil},
	} {
		var selected *selection
		h := testAdmin(t, func(c *Config) {
			c.Resend = func(server, job string) (int, error) {
				selected = &selection{server, job}
				switch {
				case server == "unknown":
					return 0, ErrUnknownServer
				case job == "unknown":
					return 0, ErrUnknownJob
				}
				return 1, nil
			}
		})
		want(t, target, ask(t, h, http.MethodPost, root+target, "").Code, expected.status)
		if (selected == nil) != (expected.selected == nil) || selected != nil && *selected != *expected.selected {
			t.Errorf("%s selected %+v, want %+v", target, selected, expected.selected)
		}
	}
}
