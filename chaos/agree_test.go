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

	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/proctest"
)

// told is a folder of configuration files beside Orthanc's own settings.
type told struct {
	name  string
	files map[string]string // by name; for a folder in it the name ends with a slash
	right bool              // Orthanc starts with it
}

const aServer = `"Servers": {"pacs": {"Url": "https://pacs.example/dw", "TokenEndpoint": "https://idp.example/t", "ClientId": "c", "ClientSecret": "0123456789012345678901234"}}`

// whole is a configuration with a section that holds more.
func whole(more string) string { return `{"DicomWebOAuth": {` + more + aServer + `}}` }

// given is a server with other keys than the usual.
func given(keys string) string {
	return `{"DicomWebOAuth": {"Servers": {"pacs": {` + keys + `}}}}`
}

func one(name, text string, right bool) told {
	return told{name, map[string]string{"oauth.json": text}, right}
}

// gossips is a configuration of gossip with more keys.
func gossips(more string) string {
	return whole(`"CacheBackend": "gossip", "Gossip": {` + more + `"Peers": ["192.0.2.7"], "SecretKey": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="}, `)
}

// configurations are what operators write, rightly and wrongly.
func configurations(t *testing.T) []told {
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
	return append([]told{
		one("plain", whole(``), true),
		one("inside of DicomWeb", `{"DicomWeb": {"OAuth": {`+aServer+`}}}`, true),
		one("no section", `{"DicomWeb": {"Enable": true}}`, true),
		one("nothing", `{}`, true),
		one("off", `{"DicomWebOAuth": {"Enable": false}}`, true),
		one("off and wrong", `{"DicomWebOAuth": {"Enable": false, "Servers": 5}}`, true),
		one("both places", `{"DicomWebOAuth": {`+aServer+`}, "DicomWeb": {"OAuth": {`+aServer+`}}}`, false),
		one("another case", `{"dicomweboauth": {`+aServer+`}}`, true),
		one("two sections that differ in case", `{"dicomweboauth": {`+aServer+`}, "DicomWebOAuth": {`+aServer+`}}`, false),
		one("section that is an array", `{"DicomWebOAuth": []}`, false),
		one("section that is null", `{"DicomWebOAuth": null}`, false),

		one("comment to the end of the line", "// a \"comment\" {\n"+whole(``)+"// more", true),
		one("comment between", `/* { */ `+whole(`/* "x": */`), true),
		one("comma after the last", whole(`"CacheBackend": "memory", "RateLimitRequests": 5,`), true),
		one("comma at the end of the object", strings.TrimSuffix(whole(``), "}}")+",},}", true),
		one("byte order mark", bom+whole(``), true),
		one("variable for a number", whole(`"AssumedLifetimeSeconds": ${CHAOS_SIXTY}, `), true),
		one("default for a number", whole(`"AssumedLifetimeSeconds": ${CHAOS_UNSET:-60}, `), true),
		one("variable for a number elsewhere", `{"HttpTimeout": ${CHAOS_SIXTY}, `+whole(``)[1:], true),
		one("variable for true", whole(`"EnableMetrics": ${CHAOS_TRUE}, `), true),
		one("variable for an object", `{"DicomWebOAuth": ${CHAOS_OBJECT}}`, true),
		one("variable with a quote", whole(`"SecurityLog": "${CHAOS_QUOTE}", `), true),
		one("unset variable for a number", whole(`"AssumedLifetimeSeconds": ${CHAOS_UNSET}, `), false),
		one("unset variable in a key that may be empty", given(url+endpoint+id+key+`, "Scope": "${CHAOS_UNSET}"`), true),
		one("unset variable for a secret", given(url+endpoint+id+`"ClientSecret": "${CHAOS_UNSET}"`), false),
		one("variable for a secret", given(url+endpoint+id+`"ClientSecret": "${CHAOS_SECRET}"`), true),
		one("variable with a backslash", given(url+endpoint+id+`"ClientSecret": "${CHAOS_BACKSLASH}"`), true),
		one("variable with half an escape", given(url+endpoint+id+`"ClientSecret": "${CHAOS_ESCAPE}"`), false),
		one("variable that ends the string", given(url+endpoint+id+`"ClientSecret": "${CHAOS_MORE}"`), true),
		one("variable without a name", given(url+endpoint+id+key+`, "Scope": "${}"`), false),
		one("variable that does not end", given(url+endpoint+id+key+`, "Scope": "${CHAOS_SECRET"`), false),
		one("variable for a key", `{"${CHAOS_KEY}": {`+aServer+`}}`, true),
		one("variable for a port", whole(`"CacheBackend": "redis", "Redis": {"Host": "127.0.0.1", "Port": "${CHAOS_SIXTY}"}, `), true),
		one("default in quotation marks", given(url+endpoint+id+`"ClientSecret": "${CHAOS_UNSET:-"0123456789}0123456789"}"`), true),
		one("default in single ones", given(url+endpoint+id+`"ClientSecret": "${CHAOS_UNSET:-'0123456789}0123456789'}"`), true),
		one("default in escaped ones", given(url+endpoint+id+`"ClientSecret": "${CHAOS_UNSET:-\"0123456789}0123456789\"}"`), true),
		one("default with a quotation mark", given(url+endpoint+id+key+`, "Scope": "${CHAOS_UNSET:-a"b}"`), false),

		one("Latin-1 elsewhere", "{\"Name\": \"Universit\xe4t\", "+whole(``)[1:], true),
		one("Latin-1 in a client id", given(url+endpoint+"\"ClientId\": \"Universit\xe4t\", "+key), true),
		one("Latin-1 in a comment", "// f\xfcr\n"+whole(``), true),
		one("tab in a client id", given(url+endpoint+"\"ClientId\": \"a\tb\", "+key), false),
		one("zero in front", whole(`"AssumedLifetimeSeconds": 060, `), true),
		one("minus and zeros in front", `{"Whatever": -007, `+whole(``)[1:], true),
		one("point at the end", whole(`"AssumedLifetimeSeconds": 60., `), true),
		one("exponent", whole(`"AssumedLifetimeSeconds": 6e1, `), true),
		one("number as a string", whole(`"AssumedLifetimeSeconds": "60", `), true),
		one("switch as a string", whole(`"EnableMetrics": "False", `), true),
		one("comment after the end that does not end", whole(``)+"\n/* more", true),
		one("plus in front", whole(`"AssumedLifetimeSeconds": +60, `), true),
		one("point in the middle of nothing", whole(`"AssumedLifetimeSeconds": 60.0, `), true),
		one("minus alone", `{"Whatever": -, `+whole(``)[1:], true),
		one("plus alone", `{"Whatever": +, `+whole(``)[1:], false),
		one("two signs", `{"Whatever": --5, `+whole(``)[1:], false),
		one("two points", `{"Whatever": 1.2.3, `+whole(``)[1:], false),
		one("exponent that ends", `{"Whatever": 1e, `+whole(``)[1:], false),
		one("beyond any number", `{"Whatever": 1e999, `+whole(``)[1:], false),
		one("larger than 64 bits", `{"Whatever": 99999999999999999999999, `+whole(``)[1:], true),
		one("nested 200 deep", `{"Whatever": `+strings.Repeat("[", 200)+strings.Repeat("]", 200)+`, `+whole(``)[1:], true),
		one("nested 1,100 deep", `{"Whatever": `+strings.Repeat("[", 1100)+strings.Repeat("]", 1100)+`, `+whole(``)[1:], false),
		one("comma first", `{,`+whole(``)[1:], false),
		one("two commas", whole(`"EnableMetrics": true,, `), false),
		one("hexadecimal", whole(`"AssumedLifetimeSeconds": 0x3c, `), false),
		one("point in front", whole(`"AssumedLifetimeSeconds": .5, `), false),
		one("number that is no number", whole(`"AssumedLifetimeSeconds": NaN, `), false),
		one("single quotes", `{'DicomWebOAuth': {`+aServer+`}}`, false),
		one("key without quotes", `{DicomWebOAuth: {`+aServer+`}}`, false),
		one("brace missing", `{"DicomWebOAuth": {`+aServer, false),
		one("brace too many", whole(``)+"}", true),
		one("comma missing", whole(`"EnableMetrics": true `), false),
		one("words after the end", whole(``)+" and more", true),
		one("key twice", whole(`"EnableMetrics": true, "EnableMetrics": false, `), true),
		one("empty file", ``, false),
		one("array", `[]`, false),
		one("bad escape", `{"Name": "C:\Orthanc", `+whole(``)[1:], false),

		one("unknown key", whole(`"CacheBackends": "memory", `), false),
		one("two keys that differ in case", whole(`"enablemetrics": true, "EnableMetrics": true, `), false),
		one("client id of digits", given(url+endpoint+key+`, "ClientId": 18446744073709551615`), true),
		one("client id of more digits", given(url+endpoint+key+`, "ClientId": 18446744073709551616`), false),
		one("client id with a point", given(url+endpoint+key+`, "ClientId": 0.1`), false),
		one("wrong type", whole(`"EnableMetrics": "yes", `), false),
		one("no endpoint", given(url+id+key), false),
		one("endpoint in the clear", given(url+id+key+`, "TokenEndpoint": "http://idp.example/t"`), false),
		one("no URL", given(endpoint+id+key), false),
		one("URL that is none", given(`"Url": "pacs.example", `+endpoint+id+key), false),
		one("no secret", given(url+endpoint+`"ClientId": "c"`), false),
		one("two secrets", given(url+endpoint+id+key+`, "ClientSecretFile": "`+secret+`"`), false),
		one("secret in a file", given(url+endpoint+id+`"ClientSecretFile": "`+secret+`"`), true),
		one("secret file missing", given(url+endpoint+id+`"ClientSecretFile": "`+secret+`.no"`), false),
		one("secret file empty", given(url+endpoint+id+`"ClientSecretFile": "`+empty+`"`), false),
		one("secret file that is a folder", given(url+endpoint+id+`"ClientSecretFile": "`+dir+`"`), false),
		one("secret by the name of a variable", given(url+endpoint+id+`"ClientSecretEnv": "CHAOS_SECRET"`), true),
		one("secret by the name of none", given(url+endpoint+id+`"ClientSecretEnv": "CHAOS_UNSET"`), false),
		one("CA file missing", given(url+endpoint+id+key+`, "VerifySSL": "`+dir+`/no.pem"`), false),
		one("CA file of Orthanc missing", `{"HttpsCACertificates": "`+dir+`/no.pem", `+whole(``)[1:], true),
		one("CA file of Orthanc that is a folder", `{"HttpsCACertificates": "`+dir+`", `+whole(``)[1:], true),
		one("CA file of Orthanc without a certificate", `{"HttpsCACertificates": "`+secret+`", `+whole(``)[1:], true),
		one("proxy of a domain user", `{"HttpProxy": "DOMAIN\\svc:plain@127.0.0.1:3128", `+whole(``)[1:], true),
		one("proxy with a percent sign", `{"HttpProxy": "http://svc:100%@127.0.0.1:3128", `+whole(``)[1:], true),
		one("proxy that is none", `{"HttpProxy": "http://", `+whole(``)[1:], true),
		one("proxy of 64 KiB", `{"HttpProxy": "http://svc:`+strings.Repeat("x", 64<<10)+`@127.0.0.1:3128", `+whole(``)[1:], true),
		one("gossip", gossips(`"BindAddr": "127.0.0.1", "BindPort": 0, `), true),
		one("gossip, UDP port taken", gossips(fmt.Sprintf(`"BindAddr": "127.0.0.1", "BindPort": %d, `, port)), true),
		one("gossip, address not here", gossips(`"BindAddr": "192.0.2.1", `), true),
		one("gossip, address that is none", gossips(`"BindAddr": "eth0", `), false),
		one("gossip, port beyond", gossips(`"BindPort": 70000, `), false),
		one("gossip, peer that is none", whole(`"CacheBackend": "gossip", "Gossip": {"BindPort": 0, "Peers": ["a:b:c"], "SecretKey": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="}, `), false),
		one("gossip, no key", whole(`"CacheBackend": "gossip", "Gossip": {"Peers": ["192.0.2.7"]}, `), false),
		one("gossip, short key", whole(`"CacheBackend": "gossip", "Gossip": {"Peers": ["192.0.2.7"], "SecretKey": "c2hvcnQ="}, `), false),
		one("gossip, peers that are one's own", whole(`"CacheBackend": "gossip", "Gossip": {"BindAddr": "127.0.0.1", "BindPort": 0, "Peers": ["127.0.0.1"], "SecretKey": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="}, `), true),
		one("redis away", whole(`"CacheBackend": "redis", "Redis": {"Host": "127.0.0.1", "Port": 1}, `), true),
		one("redis that cannot be", whole(`"CacheBackend": "redis", "Redis": {"Mode": "sentinel"}, `), false),
		one("backend that is none", whole(`"CacheBackend": "memcached", `), false),
		one("short encryption key", whole(`"EncryptionKey": "c2hvcnQ=", `), false),
		one("replay larger than all", whole(`"Proxy": {"ReplayBytes": 1048576, "ReplayTotalBytes": 1024}, `), false),
	}, folders()...)
}

// folders are of more files than one.
func folders() []told {
	return []told{
		{"secret beside", map[string]string{"a.json": given(`"Url": "https://pacs.example/dw", "TokenEndpoint": "https://idp.example/t", "ClientId": "c", "ClientSecretFile": "archive.secret"`), "archive.secret": "0123456789012345678901234"}, true},
		{"CA file beside", map[string]string{"a.json": `{"HttpsCACertificates": "ca.pem", ` + whole(``)[1:], "ca.pem": "none"}, true},
		{"file in capitals", map[string]string{"ORTHANC.JSON": whole(``)}, true},
		{"wrong file in capitals", map[string]string{"ORTHANC.JSON": whole(`"CacheBackends": "memory", `)}, false},
		{"another ending", map[string]string{"oauth.json": whole(``), "notes.txt": "{", "oauth.json.bak": "{"}, true},
		{"one key in two files", map[string]string{"a.json": whole(``), "b.json": `{"DicomWebOAuth": {}}`}, false},
		{"sections in two files", map[string]string{"a.json": whole(``), "b.json": `{"DicomWeb": {"Root": "/dw/"}}`}, true},
		{"broken file beside", map[string]string{"a.json": whole(``), "b.json": `{`}, false},
		{"array beside", map[string]string{"a.json": whole(``), "b.json": `[]`}, false},
		{"folder with the ending", map[string]string{"a.json": whole(``), "b.json/": ""}, true},
		{"unset variable in another file", map[string]string{"a.json": whole(``), "b.json": `{"Name": "${CHAOS_UNSET}"}`}, true},
		{"variable for a number in another file", map[string]string{"a.json": whole(``), "b.json": `{"HttpTimeout": ${CHAOS_SIXTY}}`}, true},
	}
}

// What check accepts, Orthanc starts with, and nothing else; and a reload finds nothing new.
func TestAgree_CheckAndOrthanc(t *testing.T) {
	t.Parallel()
	tools := needOrthanc(t)
	env := []string{
		"CHAOS_SIXTY=60", "CHAOS_TRUE=true", "CHAOS_OBJECT={" + aServer + "}", "CHAOS_QUOTE=stdout",
		"CHAOS_SECRET=0123456789012345678901234", `CHAOS_BACKSLASH=0123456789\\0123456789`, `CHAOS_ESCAPE=0123456789\q0123456789`,
		`CHAOS_MORE=01234567890123456789", "Scope": "more`, "CHAOS_KEY=DicomWebOAuth",
	}
	all := configurations(t)
	f := newFleet(t)
	var mu sync.Mutex
	differ := 0
	t.Cleanup(func() { t.Logf("%d configurations, %d on which check and Orthanc differ", len(all), differ) })
	for i, c := range all {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			dir, port := c.lay(t, f, tools)
			started, log := starts(t, f, tools, fmt.Sprintf("agree-%d", i), dir, port, env)
			said, code := commandIn(t, env, "check", dir)
			if started != (code == 0) {
				mu.Lock()
				differ++
				mu.Unlock()
				t.Errorf("Orthanc started: %v, check: exit code %d: %s\n%s", started, code, said, log)
			}
			if started != c.right {
				t.Errorf("Orthanc started: %v, want %v:\n%s", started, c.right, log)
			}
		})
	}
}

// lay writes a folder with what keeps an Orthanc on loopback beside it.
func (c told) lay(t *testing.T, f *proctest.Fleet, tools proctest.Tools) (dir string, port int) {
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

// starts reports whether an Orthanc serves with a folder of files, or ends.
func starts(t *testing.T, f *proctest.Fleet, tools proctest.Tools, name, dir string, port int, env []string) (bool, string) {
	t.Helper()
	p, err := f.Start(proctest.Spec{Name: name, Path: tools.Orthanc, Args: []string{dir}, Env: env})
	must(t, err)
	defer p.Kill()
	ended := errors.New("it has ended")
	err = proctest.Eventually(t.Context(), patience, func(ctx context.Context) error {
		if !p.Running() {
			return proctest.Final(ended)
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
		return unchanged(ctx, port)
	})
	if err != nil && !errors.Is(err, ended) {
		t.Fatal(err)
	}
	return err == nil, p.Log(2 << 10)
}

// unchanged has an instance read its files again. Whatever it took otherwise than Orthanc
// did would be a change.
func unchanged(ctx context.Context, port int) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, fmt.Sprintf("http://127.0.0.1:%d/dicomweb-oauth/reload", port), nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	said, err := io.ReadAll(resp.Body)
	switch {
	case err != nil:
		return err
	case bytes.Contains(said, []byte("the plugin is idle")):
	case resp.StatusCode != http.StatusOK, !bytes.Contains(said, []byte("no server has changed")):
		return proctest.Final(fmt.Errorf("reload: %s: %s", resp.Status, said))
	}
	return nil
}
