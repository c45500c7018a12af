package admin

import (
	"net/http"
	"testing"
)

func TestResend_SelectsTheServerOrJobInTheURL(t *testing.T) {
	for target, expected := range map[string]struct {
		status   int
		selected *pathSelection
	}{
		"resend":                     {200, &pathSelection{}},
		"servers/my%20pacs/resend":   {200, &pathSelection{server: "my pacs"}},
		"jobs/7f2d/resend":           {200, &pathSelection{job: "7f2d"}},
		"resend?server=my+pacs":      {200, &pathSelection{server: "my pacs"}},
		"resend?job=7f2d":            {200, &pathSelection{job: "7f2d"}},
		"servers/a/resend?server=b":  {200, &pathSelection{server: "a"}},
		"servers/unknown/resend":     {404, &pathSelection{server: "unknown"}},
		"jobs/unknown/resend":        {404, &pathSelection{job: "unknown"}},
		"servers//resend":            {404, nil},
		"jobs//resend":               {404, nil},
		"servers/a/b/resend":         {404, nil},
		"jobs/7f2d/invalidate":       {404, nil},
		"servers/a/jobs/7f2d/resend": {404, nil},
	} {
		var selected *pathSelection
		h := newTestHandler(t, func(c *Config) {
			c.Resend = func(server, job string) (int, error) {
				selected = &pathSelection{server, job}
				switch {
				case server == "unknown":
					return 0, ErrUnknownServer
				case job == "unknown":
					return 0, ErrUnknownJob
				}
				return 1, nil
			}
		})
		wantEqual(t, target, serveRequest(t, h, http.MethodPost, routePrefix+target, "").Code, expected.status)
		if (selected == nil) != (expected.selected == nil) || selected != nil && *selected != *expected.selected {
			t.Errorf("%s selected %+v, want %+v", target, selected, expected.selected)
		}
	}
}
