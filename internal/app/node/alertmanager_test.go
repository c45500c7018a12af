package node

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

const inhibitRules = "../../../deploy/prometheus/inhibit_rules.yaml"

// startAlertmanager starts Alertmanager with the shipped inhibit rules, and returns the URL of its alerts.
func startAlertmanager(t *testing.T) string {
	t.Helper()
	const program = "prometheus-alertmanager"
	testenv.RequireCommand(t, program)
	dir, addr := t.TempDir(), closedAddr(t)
	conf := filepath.Join(dir, "alertmanager.yml")
	writeFile(t, conf, "route: {receiver: none}\nreceivers: [{name: none}]\n"+readTextFile(t, inhibitRules))
	cmd := exec.CommandContext(t.Context(), program, "--config.file="+conf, "--storage.path="+dir, "--web.listen-address="+addr, "--cluster.listen-address=") //nolint:gosec // a constant program
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // The end of the test's context has killed it.
	return "http://" + addr + "/api/v2/alerts"
}

type alert struct {
	Labels map[string]string `json:"labels"`
}

// callAlertmanager posts alerts, or returns the listed ones if there are none to post.
func callAlertmanager(t *testing.T, url string, posted []alert) (listed []alert, err error) {
	t.Helper()
	method, body := http.MethodGet, []byte(nil)
	if posted != nil {
		method = http.MethodPost
		body, _ = json.Marshal(posted) // Strings can always be encoded.
	}
	req, err := http.NewRequestWithContext(t.Context(), method, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s returned %s", method, resp.Status)
	}
	if posted == nil {
		err = json.NewDecoder(resp.Body).Decode(&listed)
	}
	return listed, err
}

func TestDeploy_AlertmanagerLeavesOneAlertOfAnOutage(t *testing.T) {
	t.Parallel()
	url, rules := startAlertmanager(t), readTextFile(t, alertRules)
	var posted []alert
	var want []string
	for _, c := range []struct{ instance, server, firing, notified string }{
		{"a", "down", "ArchiveRefuses NotForwarding StudiesWaiting Errors", "ArchiveRefuses"},
		{"a", "no-token", "NoToken ArchiveRefuses NotForwarding StudiesWaiting Errors", "NoToken"},
		{"a", "catching-up", "NotForwarding StudiesWaiting", "NotForwarding"},
		{"b", "down", "StudiesWaiting", "StudiesWaiting"},
		{"c", "down", "ArchiveRefuses StudiesLost StudiesHeld", "ArchiveRefuses StudiesLost StudiesHeld"},
	} {
		for name := range strings.FieldsSeq(c.firing) {
			if !strings.Contains(rules, "alert: OrthancOAuth"+name+"\n") {
				t.Errorf("there is no alert %s", name)
			}
			posted = append(posted, alert{map[string]string{"alertname": "OrthancOAuth" + name, "job": "fleet", "instance": c.instance, "server": c.server}})
		}
		for name := range strings.FieldsSeq(c.notified) {
			want = append(want, c.instance+" "+c.server+" OrthancOAuth"+name)
		}
	}
	slices.Sort(want)
	eventually(t, func() error {
		if _, err := callAlertmanager(t, url, posted); err != nil {
			return err
		}
		listed, err := callAlertmanager(t, url+"?inhibited=false", nil)
		var got []string
		for _, a := range listed {
			got = append(got, a.Labels["instance"]+" "+a.Labels["server"]+" "+a.Labels["alertname"])
		}
		if slices.Sort(got); err == nil && !slices.Equal(got, want) {
			err = fmt.Errorf("Alertmanager notifies of %q, want %q", got, want)
		}
		return err
	})
}
