package config

import (
	"fmt"
	"strings"
	"testing"
)

// parseEditedConfig parses an orthanc.json with three servers, after applying edits, which are
// pairs of old and new text.
func parseEditedConfig(t *testing.T, edits ...string) *Config {
	t.Helper()
	const server = `"%s": {"Url": "https://%[1]s.example/dicom-web/", "TokenEndpoint": "https://idp.example/token", "ClientId": "c", "ClientSecret": "canary-%[1]s-0123456789abcdef"}`
	var servers []string
	for _, name := range []string{"a", "b", "c"} {
		servers = append(servers, fmt.Sprintf(server, name))
	}
	text := `{"HttpPort": 8042, "HttpProxy": "", "DicomWeb": {"Root": "/dicom-web/", "OAuth": {"LogLevel": "info", "Proxy": {"TimeoutSeconds": 3600},
		"CacheBackend": "gossip", "Gossip": {"BindAddr": "127.0.0.1", "BindPort": 7946, "Peers": ["p"]}, "RateLimitRequests": 10, "Servers": {` + strings.Join(servers, ",") + `}}}}`
	for i := 0; i < len(edits); i += 2 {
		if !strings.Contains(text, edits[i]) {
			t.Fatalf("there is no %s", edits[i])
		}
		text = strings.Replace(text, edits[i], edits[i+1], 1)
	}
	conf, err := Parse([]byte(text), Options{})
	if err != nil {
		t.Fatal(err)
	}
	return conf
}

func TestCompare_ListsChangedServersAndRestartKeys(t *testing.T) {
	for what, c := range map[string]struct {
		edits []string
		want  Change
	}{
		"nothing":                   {nil, Change{}},
		"a port of Orthanc's":       {[]string{`8042`, `8043`}, Change{}},
		"the spelling of a key":     {[]string{`"LogLevel": "info"`, `"LogLevel": "INFO"`, `3600`, `3600.0`}, Change{}},
		"a secret":                  {[]string{`canary-b`, `canary-B`}, Change{Changed: []string{"b"}}},
		"a server disabled":         {[]string{`"b": {`, `"b": {"Enabled": false, `}, Change{Removed: []string{"b"}}},
		"a server's name":           {[]string{`"b": {`, `"d": {`}, Change{Added: []string{"d"}, Removed: []string{"b"}}},
		"a timeout for all servers": {[]string{`3600`, `60`}, Change{Changed: []string{"a", "b", "c"}}},
		"a budget for all":          {[]string{`"RateLimitRequests": 10`, `"RateLimitRequests": 10, "TokenBudget": {"PerDay": 5}`}, Change{Changed: []string{"a", "b", "c"}}},
		"the log's level":           {[]string{`"info"`, `"debug"`}, Change{Settings: []string{"LogLevel"}}},
		"automatic resending":       {[]string{`"LogLevel"`, `"Resend": true, "LogLevel"`}, Change{Settings: []string{"Resend"}}},
		"an expiry date":            {[]string{`"b": {`, `"b": {"ClientSecretExpires": "2099-03-31", `}, Change{Settings: []string{"ClientSecretExpires of b"}}},
		"what needs a restart": {
			[]string{`7946`, `7947`, `"HttpProxy": ""`, `"HttpProxy": "p:1"`, `"RateLimitRequests": 10`, `"RateLimitRequests": 11`},
			Change{Restart: []string{"Gossip.BindPort", "HttpProxy", "RateLimitRequests"}},
		},
		"another backend":         {[]string{`"gossip"`, `"memory"`}, Change{Restart: []string{"CacheBackend"}}},
		"a backend with its keys": {[]string{`"gossip"`, `"redis", "Redis": {"Host": "localhost"}`}, Change{Restart: []string{"CacheBackend"}}},
		"section disabled":        {[]string{`"LogLevel"`, `"Enabled": false, "LogLevel"`}, Change{Restart: []string{"DicomWeb.OAuth.Enabled is false"}}},
	} {
		if got := parseEditedConfig(t).Compare(parseEditedConfig(t, c.edits...)); fmt.Sprint(got) != fmt.Sprint(c.want) {
			t.Errorf("%s: got %+v, want %+v", what, got, c.want)
		}
	}
}

func TestCompare_SnapshotDoesNotPrintSecrets(t *testing.T) {
	if text := fmt.Sprintf("%+v %#v", parseEditedConfig(t), parseEditedConfig(t)); strings.Contains(text, "canary") {
		t.Errorf("a configuration shows a secret: %s", text)
	}
}
