package chaos

import (
	"context"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/chaos/canary"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// canarySecrets and outputSinks mirror canary.Secrets and canary.Sinks. They are separate types so
// that this package can add methods to them.
type (
	canarySecrets map[string]string
	outputSinks   map[string][]byte
)

func (s outputSinks) findLeaks(c canarySecrets) []string {
	return canary.Sinks(s).Leaks(canary.Secrets(c))
}

// assertNoLeaks asserts that no sink contains a secret. To show that the search can fail, it also
// asserts that no sink is empty and that a secret planted in each would be found.
func (s outputSinks) assertNoLeaks(t *testing.T, c canarySecrets) {
	t.Helper()
	for _, leak := range s.findLeaks(c) {
		t.Errorf("leaked: %s", leak)
	}
	for sinkName, content := range s {
		if len(content) == 0 {
			t.Errorf("nothing was collected from %s", sinkName)
		}
		for name, secret := range c {
			if secret == "" {
				t.Fatalf("no canary for %s", name)
			}
			planted := outputSinks{sinkName: slices.Concat(content, []byte("="), []byte(secret), content[:min(9, len(content))])}
			if len(planted.findLeaks(canarySecrets{name: secret})) == 0 {
				t.Errorf("a planted %s in %s was not found", name, sinkName)
			}
		}
	}
}

func TestCanaries_AreFoundInEveryEncoding(t *testing.T) {
	t.Parallel()
	secret, key := "canary-client-øé/+&x", randomKey()
	for name, text := range map[string]string{
		"plain":     "level=INFO secret=" + secret + "\n",
		"form":      "client_id=x&client_secret=" + url.QueryEscape(secret),
		"basic":     "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte("user:"+secret)),
		"basic, 1":  "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte("users:"+secret+"?")),
		"basic, 2":  "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte("user-x:"+secret)),
		"hex":       fmt.Sprintf("%x", secret),
		"upper hex": fmt.Sprintf("%X", secret),
	} {
		if len(outputSinks{name: []byte(text)}.findLeaks(canarySecrets{"secret": secret})) != 1 {
			t.Errorf("not found as %s: %s", name, text)
		}
	}
	raw, err := base64.StdEncoding.DecodeString(key)
	must(t, err)
	for _, text := range [][]byte{[]byte(key), raw, []byte(hex.EncodeToString(raw))} {
		if len(outputSinks{"x": slices.Concat([]byte("key "), text)}.findLeaks(canarySecrets{"key": key})) != 1 {
			t.Errorf("a key is not found as %q", text)
		}
	}
	if found := (outputSinks{"x": []byte("nothing here")}).findLeaks(canarySecrets{"secret": secret, "key": key}); len(found) > 0 {
		t.Errorf("false positive: %v", found)
	}
}

// adminRoutes are requests that every node serves. Some succeed and some fail.
var adminRoutes = []struct{ method, path string }{
	{http.MethodGet, "/dicomweb-oauth/live"},
	{http.MethodGet, "/dicomweb-oauth/status"},
	{http.MethodGet, "/dicomweb-oauth/servers"},
	{http.MethodGet, "/dicomweb-oauth/cluster"},
	{http.MethodGet, "/dicomweb-oauth/metrics"},
	{http.MethodGet, "/plugins/oauth/status"},
	{http.MethodGet, "/dicomweb-oauth/servers/" + archive + "/test"}, // 405
	{http.MethodPost, "/dicomweb-oauth/servers/" + archive + "/test"},
	{http.MethodPost, "/dicomweb-oauth/servers/" + archive + "/token"},
	{http.MethodPost, "/dicomweb-oauth/servers/" + archive + "/invalidate"},
	{http.MethodPost, "/dicomweb-oauth/servers/" + archive + "/renew"},
	{http.MethodPost, "/dicomweb-oauth/servers/nobody/test"}, // 404
	{http.MethodPost, "/dicomweb-oauth/cache/clear"},
}

// orthancRoutes are Orthanc's own routes that show data from the plugin.
var orthancRoutes = []struct{ method, path string }{
	{http.MethodGet, "/tools/metrics-prometheus"},
	{http.MethodGet, "/dicom-web/servers?expand"},
	{http.MethodGet, "/plugins/dicomweb-oauth"},
	{http.MethodGet, "/system"},
	{http.MethodGet, "/jobs?expand"},
}

// addResponses adds a node's responses to adminRoutes, and to any further routes, to the sinks.
func (s outputSinks) addResponses(t *testing.T, when, node string, admin proctest.Client, more ...struct{ method, path string }) {
	t.Helper()
	for _, r := range append(slices.Clone(adminRoutes), more...) {
		a, err := doRequest(t.Context(), admin, r.method, r.path)
		must(t, err)
		name := fmt.Sprintf("%s %s of %s %s", r.method, r.path, node, when)
		s[name] = fmt.Appendf(nil, "%d %v %s", a.status, a.header, a.body)
	}
}

// addLogs adds the output of the processes to the sinks.
func (s outputSinks) addLogs(processes []*proctest.Process) {
	for _, p := range processes {
		s["log of "+p.Name] = []byte(p.Log(8 << 20))
	}
}

// addFiles adds every file below dir to the sinks.
func (s outputSinks) addFiles(t *testing.T, name, dir string) {
	t.Helper()
	must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(path)
		s[name+" "+d.Name()] = append(content, '\n')
		return err
	}))
}

// makeTempDir creates a folder for temporary files and returns it with the matching TMPDIR setting.
func (w *testWorld) makeTempDir(t *testing.T) (dir, env string) {
	t.Helper()
	dir = filepath.Dir(w.writeFile(t, "temporary/witness", "so that the folder is not empty"))
	return dir, "TMPDIR=" + dir
}

// addTokens adds every token of the provider to the canaries.
func (c canarySecrets) addTokens(idp *idptest.IdP) {
	for i, token := range idp.Tokens() {
		c[fmt.Sprintf("token %d", i+1)] = token
	}
}

// provokeErrors causes failures whose error messages contain details and could therefore leak a
// secret. It calls send to make requests, and collect to gather the nodes' responses.
func (w *testWorld) provokeErrors(t *testing.T, collect func(when string), send func()) {
	t.Helper()
	collect("at rest")
	w.idp.RevokeAll() // causes a 401 and a retry
	send()
	w.gate.Script(idptest.GateScript{Forbid: true})
	send()
	collect("when the remote forbids")
	w.gate.Script(idptest.GateScript{RejectNext: 8})
	send()
	w.gate.Script(idptest.GateScript{})
	w.idp.Always(idptest.Response{Kind: idptest.Raw, Status: 401, Body: "planted-body " + w.client.Secrets[0]})
	collect("when the provider refuses, and echoes the secret")
	send()
	w.idp.ClearScript()
}

func TestCanaries_OrthancsThatGossip(t *testing.T) {
	t.Parallel()
	tools := needOrthanc(t)
	w := newWorld(t, worldOptions{})
	temp, env := w.makeTempDir(t)
	w.env = append(w.env, env)
	bound := []int{w.freePort(t), w.freePort(t)}
	wires := []int{w.freePort(t), w.freePort(t)}
	nodes := make([]*proctest.Orthanc, len(bound))
	relays := make([]*recordingRelay, len(bound))
	for i, name := range []string{"a", "b"} {
		relays[i] = newRecordingRelay(t, wires[i], bound[i])
		gossip := w.gossipSection(name, bound[i], wires...)
		gossip["AdvertiseAddr"], gossip["AdvertisePort"] = "127.0.0.1", wires[i]
		section := w.oauthSection("gossip", map[string]any{"Gossip": gossip, "LogLevel": "debug"})
		nodes[i] = w.startOrthanc(t, tools, name, section, map[string]any{"DicomWeb": map[string]any{
			"Enable": true, "Root": "/dicom-web/", "ServersInDatabase": true, "OAuth": section,
		}})
		_, err := nodes[i].Do(t.Context(), http.MethodPut, "/tools/log-level", "text/plain", strings.NewReader("verbose"))
		must(t, err)
	}
	waitUntilJoined(t, nodes[0].Client, nodes[1].Client)
	all := outputSinks{}
	for _, n := range nodes {
		must(t, n.Stow(t.Context(), archive, makeStudy(1, 2)))
	}
	w.assertTokenRequests(t, 1) // Only one token request shows that the token did cross the recorded connection between the nodes.
	secrets := canarySecrets{
		"client secret": w.client.Secrets[0], "SecretKey": w.gossipKey, "password of Orthanc's user": w.password,
	}
	w.provokeErrors(t, func(when string) {
		for _, n := range nodes {
			all.addResponses(t, when, n.Name, n.Client, orthancRoutes...)
		}
	}, func() {
		for _, n := range nodes {
			_, err := n.Query(t.Context(), archive, makeStudy(1, 2))
			all["error of "+n.Name] = fmt.Appendf(all["error of "+n.Name], "query: %v\n", err)
		}
	})
	for _, n := range nodes {
		secrets["data path password of "+n.Name] = dataPathPassword(t, filepath.Join(w.fleet.Dir(), n.Name))
		terminateOrthanc(t, n)
	}
	for i, r := range relays {
		streams, packets := r.recordedBytes()
		all["gossip streams of "+nodes[i].Name], all["gossip packets of "+nodes[i].Name] = streams, packets
	}
	secrets.addTokens(w.idp)
	all.addLogs(w.fleet.Processes())
	all.addFiles(t, "temporary file", temp)
	all.assertNoLeaks(t, secrets)
}

var passwordInDatabase = regexp.MustCompile(`"Password"\s*:\s*"([^"]+)"`)

// dataPathPassword extracts the password of the loopback proxy from Orthanc's database. The
// database is the only place where this password may be stored. Orthanc stores it there only
// because the test sets ServersInDatabase (configuration.md, Settings of Orthanc).
func dataPathPassword(t *testing.T, dir string) (password string) {
	t.Helper()
	eventually(t, func(context.Context) error {
		for _, file := range []string{"index-wal", "index"} {
			raw, err := os.ReadFile(filepath.Join(dir, file))
			if err != nil {
				continue
			}
			if m := passwordInDatabase.FindSubmatch(raw); m != nil {
				password = string(m[1])
				return nil
			}
		}
		return fmt.Errorf("no password in the database in %s", dir)
	})
	return password
}

func TestCanaries_SidecarsOnRedis(t *testing.T) {
	t.Parallel()
	tools := needRedis(t)
	w := newWorld(t, worldOptions{})
	temp, env := w.makeTempDir(t)
	password := "canary-redis-" + randomWord()
	redis, err := w.fleet.StartRedis(t.Context(), tools, "redis", "--requirepass", password)
	must(t, err)
	monitor := newRedisMonitor(t, redis, password)
	section := w.oauthSection("redis", map[string]any{
		"Redis":    map[string]any{"Host": redis.Host, "Port": redis.Port, "PasswordFile": w.writeFile(t, "redis-password", password)},
		"LogLevel": "debug", "EncryptionKeyFile": w.writeFile(t, "encryption.key", w.gossipKey),
	})
	nodes := []*proctest.Sidecar{w.startSidecar(t, "a", section, env), w.startSidecar(t, "b", section, env)}
	all := outputSinks{}
	for _, n := range nodes {
		must(t, n.Stow(t.Context(), archive, makeStudy(1, 2)))
	}
	w.assertTokenRequests(t, 1)
	all["dump of Redis"] = monitor.saveDump(t, filepath.Join(w.fleet.Dir(), "redis", "dump.rdb"))
	w.provokeErrors(t, func(when string) {
		for _, n := range nodes {
			all.addResponses(t, when, n.Name, n.Client)
		}
	}, func() {
		for _, n := range nodes {
			a, err := queryStudies(t.Context(), n, archive)
			must(t, err)
			all["answer of "+n.Name] = fmt.Appendf(all["answer of "+n.Name], "%d %v %s", a.status, a.header, a.body)
			unauthorized := n.Data
			unauthorized.Password = "wrong"
			a, err = doRequest(t.Context(), unauthorized, http.MethodGet, "/"+archive+"/studies")
			must(t, err)
			all["refusal of "+n.Name] = fmt.Appendf(nil, "%d %v %s", a.status, a.header, a.body)
		}
	})
	secrets := canarySecrets{
		"client secret": w.client.Secrets[0], "EncryptionKey": w.gossipKey, "Redis password": password,
		"data path password": dataPathUser().password, "admin token": nodes[0].Token,
	}
	for _, n := range nodes {
		n.Stop()
	}
	all["monitor of Redis"] = monitor.commandLog()
	secrets.addTokens(w.idp)
	all.addLogs(w.fleet.Processes())
	all.addFiles(t, "temporary file", temp)
	all.assertNoLeaks(t, secrets)
}
