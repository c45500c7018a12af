package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/proctest"
)

// configCase is a set of configuration files. The test adds Orthanc's own settings to their folder.
type configCase struct {
	name  string
	files map[string]string // content by name; a name that ends with a slash is a subfolder
	valid bool              // Orthanc must start with these files
}

const serversJSON = `"Servers": {"pacs": {"Url": "https://pacs.example/dw", "TokenEndpoint": "https://idp.example/t", "ClientId": "c", "ClientSecret": "0123456789012345678901234"}}`

// configWith returns a valid configuration with additional keys in its OAuth section.
func configWith(more string) string { return `{"DicomWebOAuth": {` + more + serversJSON + `}}` }

// configWithServer returns a configuration whose only server has exactly the given keys.
func configWithServer(keys string) string {
	return `{"DicomWebOAuth": {"Servers": {"pacs": {` + keys + `}}}}`
}

func singleFileCase(name, text string, valid bool) configCase {
	return configCase{name, map[string]string{"oauth.json": text}, valid}
}

// gossipConfigWith returns a gossip configuration with additional keys in its Gossip section.
func gossipConfigWith(more string) string {
	return configWith(`"CacheBackend": "gossip", "Gossip": {` + more + `"Peers": ["192.0.2.7"], "SecretKey": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="}, `)
}

// configCases returns valid and invalid configurations that operators might write.
func configCases(t *testing.T) []configCase {
	t.Helper()
	dir := t.TempDir()
	file := func(name, content string) string {
		path := filepath.Join(dir, name)
		must(t, os.WriteFile(path, []byte(content), 0o600))
		return path
	}
	secret, empty, bom := file("secret", "0123456789012345678901234\n"), file("empty", ""), "\xef\xbb\xbf"
	const url, endpoint, id = `"Url": "https://pacs.example/dw", `, `"TokenEndpoint": "https://idp.example/t", `, `"ClientId": "c", `
	const key = `"ClientSecret": "0123456789012345678901234"`
	busy, err := new(net.ListenConfig).ListenPacket(t.Context(), "udp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { _ = busy.Close() })
	port := busy.LocalAddr().(*net.UDPAddr).Port
	return append([]configCase{
		singleFileCase("plain", configWith(``), true),
		singleFileCase("inside of DicomWeb", `{"DicomWeb": {"OAuth": {`+serversJSON+`}}}`, true),
		singleFileCase("no section", `{"DicomWeb": {"Enable": true}}`, true),
		singleFileCase("empty object", `{}`, true),
		singleFileCase("disabled", `{"DicomWebOAuth": {"Enable": false}}`, true),
		singleFileCase("disabled, with invalid servers", `{"DicomWebOAuth": {"Enable": false, "Servers": 5}}`, true),
		singleFileCase("section in both places", `{"DicomWebOAuth": {`+serversJSON+`}, "DicomWeb": {"OAuth": {`+serversJSON+`}}}`, false),
		singleFileCase("section name in lower case", `{"dicomweboauth": {`+serversJSON+`}}`, true),
		singleFileCase("two sections that differ in case", `{"dicomweboauth": {`+serversJSON+`}, "DicomWebOAuth": {`+serversJSON+`}}`, false),
		singleFileCase("section that is an array", `{"DicomWebOAuth": []}`, false),
		singleFileCase("section that is null", `{"DicomWebOAuth": null}`, false),

		singleFileCase("comment to the end of the line", "// a \"comment\" {\n"+configWith(``)+"// more", true),
		singleFileCase("block comments", `/* { */ `+configWith(`/* "x": */`), true),
		singleFileCase("more keys before Servers", configWith(`"CacheBackend": "memory", "RateLimitRequests": 5,`), true),
		singleFileCase("comma at the end of the object", strings.TrimSuffix(configWith(``), "}}")+",},}", true),
		singleFileCase("byte order mark", bom+configWith(``), true),
		singleFileCase("variable for a number", configWith(`"AssumedLifetimeSeconds": ${CHAOS_SIXTY}, `), true),
		singleFileCase("default for a number", configWith(`"AssumedLifetimeSeconds": ${CHAOS_UNSET:-60}, `), true),
		singleFileCase("variable for a number elsewhere", `{"HttpTimeout": ${CHAOS_SIXTY}, `+configWith(``)[1:], true),
		singleFileCase("variable for true", configWith(`"EnableMetrics": ${CHAOS_TRUE}, `), true),
		singleFileCase("variable for an object", `{"DicomWebOAuth": ${CHAOS_OBJECT}}`, true),
		singleFileCase("variable with a quote", configWith(`"SecurityLog": "${CHAOS_QUOTE}", `), true),
		singleFileCase("unset variable for a number", configWith(`"AssumedLifetimeSeconds": ${CHAOS_UNSET}, `), false),
		singleFileCase("unset variable in a key that may be empty", configWithServer(url+endpoint+id+key+`, "Scope": "${CHAOS_UNSET}"`), true),
		singleFileCase("unset variable for a secret", configWithServer(url+endpoint+id+`"ClientSecret": "${CHAOS_UNSET}"`), false),
		singleFileCase("variable for a secret", configWithServer(url+endpoint+id+`"ClientSecret": "${CHAOS_SECRET}"`), true),
		singleFileCase("variable with a backslash", configWithServer(url+endpoint+id+`"ClientSecret": "${CHAOS_BACKSLASH}"`), true),
		singleFileCase("variable with an invalid escape", configWithServer(url+endpoint+id+`"ClientSecret": "${CHAOS_ESCAPE}"`), false),
		singleFileCase("variable that ends the string", configWithServer(url+endpoint+id+`"ClientSecret": "${CHAOS_MORE}"`), true),
		singleFileCase("variable without a name", configWithServer(url+endpoint+id+key+`, "Scope": "${}"`), false),
		singleFileCase("unterminated variable", configWithServer(url+endpoint+id+key+`, "Scope": "${CHAOS_SECRET"`), false),
		singleFileCase("variable for a key", `{"${CHAOS_KEY}": {`+serversJSON+`}}`, true),
		singleFileCase("variable for a port", configWith(`"CacheBackend": "redis", "Redis": {"Host": "127.0.0.1", "Port": "${CHAOS_SIXTY}"}, `), true),
		singleFileCase("default in quotation marks", configWithServer(url+endpoint+id+`"ClientSecret": "${CHAOS_UNSET:-"0123456789}0123456789"}"`), true),
		singleFileCase("default in single quotes", configWithServer(url+endpoint+id+`"ClientSecret": "${CHAOS_UNSET:-'0123456789}0123456789'}"`), true),
		singleFileCase("default in escaped quotes", configWithServer(url+endpoint+id+`"ClientSecret": "${CHAOS_UNSET:-\"0123456789}0123456789\"}"`), true),
		singleFileCase("default with a quotation mark", configWithServer(url+endpoint+id+key+`, "Scope": "${CHAOS_UNSET:-a"b}"`), false),

		singleFileCase("Latin-1 elsewhere", "{\"Name\": \"Universit\xe4t\", "+configWith(``)[1:], true),
		singleFileCase("Latin-1 in a client id", configWithServer(url+endpoint+"\"ClientId\": \"Universit\xe4t\", "+key), true),
		singleFileCase("Latin-1 in a comment", "// f\xfcr\n"+configWith(``), true),
		singleFileCase("tab in a client id", configWithServer(url+endpoint+"\"ClientId\": \"a\tb\", "+key), false),
		singleFileCase("leading zero", configWith(`"AssumedLifetimeSeconds": 060, `), true),
		singleFileCase("negative number with leading zeros", `{"Whatever": -007, `+configWith(``)[1:], true),
		singleFileCase("trailing decimal point", configWith(`"AssumedLifetimeSeconds": 60., `), true),
		singleFileCase("exponent", configWith(`"AssumedLifetimeSeconds": 6e1, `), true),
		singleFileCase("number as a string", configWith(`"AssumedLifetimeSeconds": "60", `), true),
		singleFileCase("boolean as a string", configWith(`"EnableMetrics": "False", `), true),
		singleFileCase("unterminated comment after the object", configWith(``)+"\n/* more", true),
		singleFileCase("leading plus sign", configWith(`"AssumedLifetimeSeconds": +60, `), true),
		singleFileCase("whole number with a zero fraction", configWith(`"AssumedLifetimeSeconds": 60.0, `), true),
		singleFileCase("minus sign without digits", `{"Whatever": -, `+configWith(``)[1:], true),
		singleFileCase("plus sign without digits", `{"Whatever": +, `+configWith(``)[1:], false),
		singleFileCase("two signs", `{"Whatever": --5, `+configWith(``)[1:], false),
		singleFileCase("two decimal points", `{"Whatever": 1.2.3, `+configWith(``)[1:], false),
		singleFileCase("exponent without digits", `{"Whatever": 1e, `+configWith(``)[1:], false),
		singleFileCase("number that overflows a float", `{"Whatever": 1e999, `+configWith(``)[1:], false),
		singleFileCase("larger than 64 bits", `{"Whatever": 99999999999999999999999, `+configWith(``)[1:], true),
		singleFileCase("nested 200 deep", `{"Whatever": `+strings.Repeat("[", 200)+strings.Repeat("]", 200)+`, `+configWith(``)[1:], true),
		singleFileCase("nested 1,100 deep", `{"Whatever": `+strings.Repeat("[", 1100)+strings.Repeat("]", 1100)+`, `+configWith(``)[1:], false),
		singleFileCase("comma first", `{,`+configWith(``)[1:], false),
		singleFileCase("two commas", configWith(`"EnableMetrics": true,, `), false),
		singleFileCase("hexadecimal", configWith(`"AssumedLifetimeSeconds": 0x3c, `), false),
		singleFileCase("leading decimal point", configWith(`"AssumedLifetimeSeconds": .5, `), false),
		singleFileCase("NaN", configWith(`"AssumedLifetimeSeconds": NaN, `), false),
		singleFileCase("single quotes", `{'DicomWebOAuth': {`+serversJSON+`}}`, false),
		singleFileCase("key without quotes", `{DicomWebOAuth: {`+serversJSON+`}}`, false),
		singleFileCase("brace missing", `{"DicomWebOAuth": {`+serversJSON, false),
		singleFileCase("brace too many", configWith(``)+"}", true),
		singleFileCase("comma missing", configWith(`"EnableMetrics": true `), false),
		singleFileCase("text after the object", configWith(``)+" and more", true),
		singleFileCase("key twice", configWith(`"EnableMetrics": true, "EnableMetrics": false, `), true),
		singleFileCase("empty file", ``, false),
		singleFileCase("array", `[]`, false),
		singleFileCase("bad escape", `{"Name": "C:\Orthanc", `+configWith(``)[1:], false),

		singleFileCase("unknown key", configWith(`"CacheBackends": "memory", `), false),
		singleFileCase("two keys that differ in case", configWith(`"enablemetrics": true, "EnableMetrics": true, `), false),
		singleFileCase("client id of digits", configWithServer(url+endpoint+key+`, "ClientId": 18446744073709551615`), true),
		singleFileCase("client id of more digits", configWithServer(url+endpoint+key+`, "ClientId": 18446744073709551616`), false),
		singleFileCase("client id with a point", configWithServer(url+endpoint+key+`, "ClientId": 0.1`), false),
		singleFileCase("wrong type", configWith(`"EnableMetrics": "yes", `), false),
		singleFileCase("no endpoint", configWithServer(url+id+key), false),
		singleFileCase("token endpoint without TLS", configWithServer(url+id+key+`, "TokenEndpoint": "http://idp.example/t"`), false),
		singleFileCase("no URL", configWithServer(endpoint+id+key), false),
		singleFileCase("URL without a scheme", configWithServer(`"Url": "pacs.example", `+endpoint+id+key), false),
		singleFileCase("no secret", configWithServer(url+endpoint+`"ClientId": "c"`), false),
		singleFileCase("two secrets", configWithServer(url+endpoint+id+key+`, "ClientSecretFile": "`+secret+`"`), false),
		singleFileCase("secret in a file", configWithServer(url+endpoint+id+`"ClientSecretFile": "`+secret+`"`), true),
		singleFileCase("secret file missing", configWithServer(url+endpoint+id+`"ClientSecretFile": "`+secret+`.no"`), false),
		singleFileCase("secret file empty", configWithServer(url+endpoint+id+`"ClientSecretFile": "`+empty+`"`), false),
		singleFileCase("secret file that is a folder", configWithServer(url+endpoint+id+`"ClientSecretFile": "`+dir+`"`), false),
		singleFileCase("ClientSecretEnv names a variable", configWithServer(url+endpoint+id+`"ClientSecretEnv": "CHAOS_SECRET"`), true),
		singleFileCase("ClientSecretEnv names an unset variable", configWithServer(url+endpoint+id+`"ClientSecretEnv": "CHAOS_UNSET"`), false),
		singleFileCase("CA file missing", configWithServer(url+endpoint+id+key+`, "VerifySSL": "`+dir+`/no.pem"`), false),
		singleFileCase("CA file of Orthanc missing", `{"HttpsCACertificates": "`+dir+`/no.pem", `+configWith(``)[1:], true),
		singleFileCase("CA file of Orthanc that is a folder", `{"HttpsCACertificates": "`+dir+`", `+configWith(``)[1:], true),
		singleFileCase("CA file of Orthanc without a certificate", `{"HttpsCACertificates": "`+secret+`", `+configWith(``)[1:], true),
		singleFileCase("proxy of a domain user", `{"HttpProxy": "DOMAIN\\svc:plain@127.0.0.1:3128", `+configWith(``)[1:], true),
		singleFileCase("proxy with a percent sign", `{"HttpProxy": "http://svc:100%@127.0.0.1:3128", `+configWith(``)[1:], true),
		singleFileCase("proxy without a host", `{"HttpProxy": "http://", `+configWith(``)[1:], true),
		singleFileCase("proxy of 64 KiB", `{"HttpProxy": "http://svc:`+strings.Repeat("x", 64<<10)+`@127.0.0.1:3128", `+configWith(``)[1:], true),
		singleFileCase("gossip", gossipConfigWith(`"BindAddr": "127.0.0.1", "BindPort": 0, `), true),
		singleFileCase("gossip, UDP port taken", gossipConfigWith(fmt.Sprintf(`"BindAddr": "127.0.0.1", "BindPort": %d, `, port)), true),
		singleFileCase("gossip, address of another machine", gossipConfigWith(`"BindAddr": "192.0.2.1", `), true),
		singleFileCase("gossip, interface name as the address", gossipConfigWith(`"BindAddr": "eth0", `), false),
		singleFileCase("gossip, port out of range", gossipConfigWith(`"BindPort": 70000, `), false),
		singleFileCase("gossip, malformed peer", configWith(`"CacheBackend": "gossip", "Gossip": {"BindPort": 0, "Peers": ["a:b:c"], "SecretKey": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="}, `), false),
		singleFileCase("gossip, no key", configWith(`"CacheBackend": "gossip", "Gossip": {"Peers": ["192.0.2.7"]}, `), false),
		singleFileCase("gossip, short key", configWith(`"CacheBackend": "gossip", "Gossip": {"Peers": ["192.0.2.7"], "SecretKey": "c2hvcnQ="}, `), false),
		singleFileCase("gossip, own address as the only peer", configWith(`"CacheBackend": "gossip", "Gossip": {"BindAddr": "127.0.0.1", "BindPort": 0, "Peers": ["127.0.0.1:1"], "SecretKey": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="}, `), true),
		singleFileCase("redis unreachable", configWith(`"CacheBackend": "redis", "Redis": {"Host": "127.0.0.1", "Port": 1}, `), true),
		singleFileCase("redis, incomplete Sentinel settings", configWith(`"CacheBackend": "redis", "Redis": {"Mode": "sentinel"}, `), false),
		singleFileCase("unknown backend", configWith(`"CacheBackend": "memcached", `), false),
		singleFileCase("short encryption key", configWith(`"EncryptionKey": "c2hvcnQ=", `), false),
		singleFileCase("ReplayBytes above ReplayTotalBytes", configWith(`"Proxy": {"ReplayBytes": 1048576, "ReplayTotalBytes": 1024}, `), false),
	}, multiFileCases()...)
}

// multiFileCases returns the cases about file names and about folders with several files.
func multiFileCases() []configCase {
	return []configCase{
		{"secret file by a relative name", map[string]string{"a.json": configWithServer(`"Url": "https://pacs.example/dw", "TokenEndpoint": "https://idp.example/t", "ClientId": "c", "ClientSecretFile": "archive.secret"`), "archive.secret": "0123456789012345678901234"}, true},
		{"CA file by a relative name", map[string]string{"a.json": `{"HttpsCACertificates": "ca.pem", ` + configWith(``)[1:], "ca.pem": "none"}, true},
		{"file name in capitals", map[string]string{"ORTHANC.JSON": configWith(``)}, true},
		{"invalid file with a name in capitals", map[string]string{"ORTHANC.JSON": configWith(`"CacheBackends": "memory", `)}, false},
		{"files with other extensions", map[string]string{"oauth.json": configWith(``), "notes.txt": "{", "oauth.json.bak": "{"}, true},
		{"one key in two files", map[string]string{"a.json": configWith(``), "b.json": `{"DicomWebOAuth": {}}`}, false},
		{"sections in two files", map[string]string{"a.json": configWith(``), "b.json": `{"DicomWeb": {"Root": "/dw/"}}`}, true},
		{"second file is malformed", map[string]string{"a.json": configWith(``), "b.json": `{`}, false},
		{"second file is an array", map[string]string{"a.json": configWith(``), "b.json": `[]`}, false},
		{"folder whose name ends in .json", map[string]string{"a.json": configWith(``), "b.json/": ""}, true},
		{"unset variable in another file", map[string]string{"a.json": configWith(``), "b.json": `{"Name": "${CHAOS_UNSET}"}`}, true},
		{"variable for a number in another file", map[string]string{"a.json": configWith(``), "b.json": `{"HttpTimeout": ${CHAOS_SIXTY}}`}, true},
	}
}

// Orthanc must start with exactly those configurations that the check command accepts, and a reload
// right after the start must find no change.
func TestAgree_CheckAndOrthanc(t *testing.T) {
	t.Parallel()
	tools := needOrthanc(t)
	env := []string{
		"CHAOS_SIXTY=60", "CHAOS_TRUE=true", "CHAOS_OBJECT={" + serversJSON + "}", "CHAOS_QUOTE=stdout",
		"CHAOS_SECRET=0123456789012345678901234", `CHAOS_BACKSLASH=0123456789\\0123456789`, `CHAOS_ESCAPE=0123456789\q0123456789`,
		`CHAOS_MORE=01234567890123456789", "Scope": "more`, "CHAOS_KEY=DicomWebOAuth",
	}
	all := configCases(t)
	f := fleettest.New(t)
	var mu sync.Mutex
	differ := 0
	t.Cleanup(func() { t.Logf("%d configurations, %d on which check and Orthanc differ", len(all), differ) })
	for i, c := range all {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			dir, port := c.writeFolder(t, tools)
			started, log := tryStartOrthanc(t, f, tools, fmt.Sprintf("agree-%d", i), dir, port, env)
			output, code := runCommandWithEnv(t, env, "check", dir)
			if started != (code == 0) {
				mu.Lock()
				differ++
				mu.Unlock()
				t.Errorf("Orthanc started: %v, check: exit code %d: %s\n%s", started, code, output, log)
			}
			if started != c.valid {
				t.Errorf("Orthanc started: %v, want %v:\n%s", started, c.valid, log)
			}
		})
	}
}

// writeFolder writes the case's files to a new folder, together with settings that keep Orthanc on
// loopback.
func (c configCase) writeFolder(t *testing.T, tools proctest.Tools) (dir string, port int) {
	t.Helper()
	dir = t.TempDir()
	port, err := freeport.Take()
	must(t, err)
	settings := fmt.Sprintf(`{"HttpPort": %d, "DicomServerEnabled": false, "RemoteAccessAllowed": false, "AuthenticationEnabled": false,
		"StorageDirectory": %q, "IndexDirectory": %[2]q, "Plugins": [%q, %q]}`, port, t.TempDir(), tools.DicomWeb, os.Getenv(pluginVar))
	must(t, os.WriteFile(filepath.Join(dir, "settings.json"), []byte(settings), 0o600))
	for name, text := range c.files {
		path := filepath.Join(dir, name)
		if strings.HasSuffix(name, "/") {
			must(t, os.Mkdir(path, 0o700))
			continue
		}
		must(t, os.WriteFile(path, []byte(text), 0o600))
	}
	return dir, port
}

// tryStartOrthanc starts Orthanc with the configuration in dir. It returns true if Orthanc serves
// requests, and false if it exits. It also returns the end of the log. If Orthanc serves, a reload
// must change nothing, or the test fails.
func tryStartOrthanc(t *testing.T, f *proctest.Fleet, tools proctest.Tools, name, dir string, port int, env []string) (bool, string) {
	t.Helper()
	p, err := f.Start(proctest.Spec{Name: name, Path: tools.Orthanc, Args: []string{dir}, Env: env})
	must(t, err)
	defer p.Kill()
	ended := errors.New("it has ended")
	err = proctest.Eventually(t.Context(), waitTimeout, func(ctx context.Context) error {
		if !p.Running() {
			return proctest.Permanent(ended)
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://127.0.0.1:%d/system", port), nil)
		if err != nil {
			return err
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		if err := resp.Body.Close(); err != nil {
			return err
		}
		return checkReloadChangesNothing(ctx, port)
	})
	if err != nil && !errors.Is(err, ended) {
		t.Fatal(err)
	}
	return err == nil, p.Log(2 << 10)
}

// checkReloadChangesNothing makes the plugin reload its files. Any value that the plugin parses
// differently from Orthanc would show as a change.
func checkReloadChangesNothing(ctx context.Context, port int) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, fmt.Sprintf("http://127.0.0.1:%d/dicomweb-oauth/reload", port), nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	output, err := io.ReadAll(resp.Body)
	switch {
	case err != nil:
		return err
	case bytes.Contains(output, []byte("the plugin is idle")):
	case resp.StatusCode != http.StatusOK, !bytes.Contains(output, []byte("no server has changed")):
		return proctest.Permanent(fmt.Errorf("reload: %s: %s", resp.Status, output))
	}
	return nil
}
