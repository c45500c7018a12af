package chaos

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"orthanc-oauth/chaos/hung"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

// symptomsPage quotes the output that an operator sees. The tests in this file provoke every entry
// on real Orthancs and search the output for each quoted line.
const symptomsPage = "../docs/operations/troubleshooting.md"

// selfExplainingSymptoms have no entry on the page, because the product's output explains them. Each has
// the lines that must be printed.
var selfExplainingSymptoms = map[string][]string{
	"The archive answers 401": {
		`request failed ... error="AUTH-001: server \"archive\" responded with 401 (Unauthorized)...`,
		`check that the archive trusts this identity provider`,
	},
	"The archive answers 403": {
		`request failed ... error="AUTH-002: server \"archive\" responded with 403 (Forbidden)...`,
		`assign the role to the client`,
	},
	"The archive answers 404": {
		`request failed ... cause="the archive found nothing at this URL (STOW returned HTTP 404)" ...`,
		`check that Url is the root of the DICOMweb service`,
	},
	"The archive answers 413": {
		`request failed ... cause="the upload is larger than the archive, or a proxy in front of it, accepts (STOW returned HTTP 413)" ...`,
		`raise the upload limit of the archive or its proxy`,
	},
	"The archive answers 429, 500, 503 or 507": {
		`request failed ... cause="the archive is overloaded or down for maintenance (STOW returned HTTP 503)" ...`,
		`ask the archive's operator, or check its log or status page`,
	},
	"A login page arrives instead of DICOM": {
		`request failed ... error="AUTH-001: server \"archive\" responded with a 302 redirect to https://login.invalid:443, ...`,
		`let the login proxy in front of the archive accept bearer tokens`,
	},
	"A certificate is not accepted": {
		`request failed ... error="NET-003: the TLS connection to the archive failed: tls: failed to verify certificate: x509: certificate signed by unknown authority" ...`,
		`VerifySSL`,
	},
	"No connection to the archive": {
		`request failed ... error="NET-002: the archive could not be reached: dial tcp ...: connect: connection refused" ...`,
		`the archive is down, or Url has a wrong port`,
	},
	"The archive is too slow": {
		`request failed ... code=NET-001 cause="the archive had not finished its response when the server's Timeout expired" ...`,
		`find out why the archive is slow`,
	},
	"The HTTP proxy refuses": {
		`request failed ... error="NET-002: the HTTP proxy responded to CONNECT with status 407...`,
		`check the user name and password in HttpProxy`,
	},
	"A retried job sends nothing": {
		`request failed ... code=REQ-001 cause="the upload contained no images, so the archive stored nothing" ...`,
		`send the study again instead of resubmitting Orthanc's job`,
	},
	"The plugin is installed twice": {
		`the plugin is already loaded from /usr/local/lib/libOrthancDicomWebOAuth.so, so the copy /usr/share/orthanc/plugins/libOrthancDicomWebOAuth.so is ignored; delete one of the two files`,
	},
	"The provider limits requests: 429": {
		`cannot get a token; ... code=AUTH-003 retry_after=1m0s cause="token endpoint: status 429: ...`,
	},
	"The provider is down: 503": {
		`cannot get a token; ... code=AUTH-003 retry_after=1m0s cause="token endpoint: status 503 ...`,
	},
	"A web page arrives instead of a token": {
		`cannot get a token; ... code=TOK-005 ... cause="token endpoint: status 200: the response body is not a JSON object ...`,
		`TokenEndpoint`,
	},
	"The plugin is idle": {
		`the plugin stays idle reason="no section \"DicomWeb.OAuth\" or \"DicomWebOAuth\"; run \"orthanc-oauth init\" to create one"`,
		`http://... idle ...`,
	},
	"The backend is `memory`": {
		`INSTANCE ... STATUS   BACKEND  MEMBERS  SERVER   TOKEN             SOURCE  ARCHIVE`,
		`http://... healthy  memory   1        archive  valid for ...  idp     ok`,
	},
	"No other instance answers": {
		`no peer reachable; this instance requests its own tokens and keeps trying peers=1 err="join 127.0.0.1:...: connect: connection refused"`,
		`http://...: gossip: alone; no other instance has responded yet`,
		`check that the instances in Gossip.Peers are running`,
	},
	"Redis does not answer": {
		`redis unavailable; transfers continue, but this instance requests its own tokens reason=unreachable ...`,
		`redis unavailable; ... hint=`,
	},
	"Orthanc starts slowly": {
		`the configuration is invalid, so Orthanc cannot start: CFG-002 DicomWeb.OAuth.Servers "archive": ClientSecretFile: file "/etc/orthanc/archive.secret" cannot be read: its file system does not respond`,
	},
	"The provider rejects the client": {
		`cannot get a token; ... code=AUTH-001 ... cause="token endpoint: status 401: invalid_client: ..."`,
		`client secret`,
	},
}

// quotedLines returns the lines of each entry's text blocks, by heading, together with those of
// selfExplainingSymptoms. In a line, "..." marks omitted text.
func quotedLines(t *testing.T) map[string][]string {
	t.Helper()
	raw, err := os.ReadFile(symptomsPage)
	must(t, err)
	found := maps.Clone(selfExplainingSymptoms)
	for entry := range strings.SplitSeq(string(raw), "\n### ") {
		heading, text, _ := strings.Cut(entry, "\n")
		for _, block := range regexp.MustCompile("(?s)```text\n(.*?)\n```").FindAllStringSubmatch(text, -1) {
			found[heading] = append(found[heading], strings.Split(block[1], "\n")...)
		}
	}
	return found
}

// assertQuotesMatch asserts that every quoted line occurs in the printed output.
func assertQuotesMatch(t *testing.T, quoted []string, printed string) {
	t.Helper()
	if len(quoted) == 0 {
		t.Errorf("the page quotes nothing for this. What was printed:\n%s", printed)
	}
	for _, line := range quoted {
		parts := strings.Split(line, "...")
		for i, part := range parts {
			parts[i] = regexp.QuoteMeta(part)
		}
		if !regexp.MustCompile(strings.Join(parts, ".*")).MatchString(printed) {
			t.Errorf("expected\n%s\nand this was printed:\n%s", line, printed)
		}
	}
}

// failingServers returns, by the heading of the entry that explains the failure, the settings that
// turn a working server into one whose sends fail.
func (w *testWorld) failingServers(t *testing.T) map[string]map[string]any {
	t.Helper()
	ca, err := idptest.NewCA()
	must(t, err)
	valid, err := ca.Server()
	must(t, err)
	gate := func(s idptest.GateScript, conf *tls.Config) map[string]any {
		g := idptest.NewGate(idptest.GateConfig{State: w.tokenState, Handler: idptest.NewTarget(idptest.TargetConfig{})})
		t.Cleanup(g.Close)
		g.Script(s)
		return map[string]any{"Url": startServer(t, g, idptest.ServerOptions{TLS: conf}).URL + "/dicom-web/"}
	}
	answers := func(status int) map[string]any {
		h := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
		return map[string]any{"Url": startServer(t, h, idptest.ServerOptions{}).URL}
	}
	busy := answers(http.StatusServiceUnavailable)
	busy["Timeout"] = 5 // otherwise the transfer waits for a minute
	issuer := func(a idptest.Response) map[string]any {
		i := idptest.New(idptest.Options{Clients: []idptest.Client{w.client}})
		i.Always(a)
		return map[string]any{"TokenEndpoint": startServer(t, i, idptest.ServerOptions{}).URL + "/token"}
	}
	closed := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "3600")
		w.WriteHeader(http.StatusServiceUnavailable)
	})
	hangs := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // net/http notices a disconnect only after the body has been read
		<-r.Context().Done()
	})
	partly := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		upload, _ := io.ReadAll(r.Body)
		stored := strings.Repeat(`{"00081155":{"vr":"UI","Value":["1.2.1"]}},`, bytes.Count(upload, []byte("Content-Length:"))-1)
		w.Header().Set("Content-Type", "application/dicom+json")
		_, _ = io.WriteString(w, `{"00081199":{"vr":"SQ","Value":[`+strings.TrimSuffix(stored, ",")+`]},`+
			`"00081198":{"vr":"SQ","Value":[{"00081155":{"vr":"UI","Value":["1.2.3"]},"00081197":{"vr":"US","Value":[49152]}}]}}`)
	})
	return map[string]map[string]any{
		"The provider rejects the client":          {"ClientSecretFile": w.writeFile(t, "wrong-secret", "not-the-secret-of-this-client")},
		"The provider limits requests: 429":        issuer(idptest.Response{Kind: idptest.Throttle, RetryAfter: "60"}),
		"The provider is down: 503":                {"TokenEndpoint": startServer(t, closed, idptest.ServerOptions{}).URL + "/token"},
		"A web page arrives instead of a token":    issuer(idptest.Response{Kind: idptest.HTML}),
		"The archive answers 401":                  gate(idptest.GateScript{RejectStatus: http.StatusUnauthorized}, nil),
		"The archive answers 403":                  gate(idptest.GateScript{RejectStatus: http.StatusForbidden}, nil),
		"A login page arrives instead of DICOM":    gate(idptest.GateScript{RejectStatus: http.StatusFound}, nil),
		"A certificate is not accepted":            gate(idptest.GateScript{}, valid),
		"No connection to the archive":             {"Url": fmt.Sprintf("http://127.0.0.1:%d/", w.freePort(t))},
		"The archive is too slow":                  {"Url": startServer(t, hangs, idptest.ServerOptions{}).URL, "Timeout": 2},
		"The archive answers 404":                  answers(http.StatusNotFound),
		"The archive answers 413":                  answers(http.StatusRequestEntityTooLarge),
		"The archive answers 429, 500, 503 or 507": busy,
		"Only some of the images are stored":       {"Url": startServer(t, partly, idptest.ServerOptions{}).URL},
	}
}

// commonFailureEntry is the entry that applies to every failed send, because Orthanc shows them all
// alike.
const commonFailureEntry = "The cause of a failed send"

func TestSymptoms_FailedSends(t *testing.T) {
	t.Parallel()
	tools := needOrthanc(t)
	w := newWorld(t, worldOptions{})
	servers, entries := map[string]any{archive: w.serverConfig()}, make(map[string]string)
	for entry, changes := range w.failingServers(t) {
		name := fmt.Sprintf("spoiled-%d", len(entries))
		server := maps.Clone(w.serverConfig())
		maps.Copy(server, changes)
		servers[name], entries[entry] = server, name
	}
	o := w.startOrthanc(t, tools, "orthanc", w.oauthSection("memory", map[string]any{"Servers": servers}), nil)
	id, err := o.ImportStudy(t.Context(), sampleStudies(t, tools, 1)[0])
	must(t, err)
	quoted := quotedLines(t)
	for _, entry := range slices.Sorted(maps.Keys(entries)) {
		t.Run(entry, func(t *testing.T) {
			printed := strings.ReplaceAll(outputOfFailedSend(t, o, entries[entry], id), entries[entry], archive)
			assertQuotesMatch(t, quoted[entry], printed)
			assertQuotesMatch(t, quoted[commonFailureEntry], printed)
		})
	}
}

// outputOfFailedSend sends a study and returns everything that an operator sees of its failure: the job,
// the response of the test route, and the log.
func outputOfFailedSend(t *testing.T, o *proctest.Orthanc, server, id string) string {
	t.Helper()
	before := len(o.Log(1 << 20))
	var job struct{ ID string }
	must(t, o.Post(t.Context(), "/dicom-web/servers/"+server+"/stow", map[string]any{"Resources": []string{id}, "Synchronous": false}, &job))
	var ended json.RawMessage
	eventually(t, func(ctx context.Context) error {
		err := o.Get(ctx, "/jobs/"+job.ID, &ended)
		if err == nil && !strings.Contains(string(ended), `"Failure"`) {
			err = fmt.Errorf("job is %s", ended)
		}
		return err
	})
	tested, err := doRequest(t.Context(), o.Client, http.MethodPost, "/dicomweb-oauth/servers/"+server+"/test")
	must(t, err)
	remembered, err := doRequest(t.Context(), o.Client, http.MethodGet, "/dicomweb-oauth/failures?server="+server)
	must(t, err)
	if !strings.Contains(string(remembered.body), `"operation":"STOW"`) || !strings.Contains(string(remembered.body), `"cause":"`) {
		t.Errorf("not remembered: %s", remembered.body)
	}
	return string(ended) + "\n" + string(tested.body) + "\n" + o.Log(1 << 20)[before:]
}

// statusTable returns the output of the status command for the given instances.
func (w *testWorld) statusTable(t *testing.T, nodes ...*proctest.Orthanc) string {
	t.Helper()
	args := []string{"status", "--user", orthancUser, "--password-file", w.writeFile(t, "password", w.password)}
	for _, o := range nodes {
		args = append(args, o.Base)
	}
	out, err := exec.CommandContext(t.Context(), os.Getenv(binaryVar), args...).CombinedOutput()
	if err != nil {
		t.Logf("status: %v", err)
	}
	return string(out)
}

// symptomProvokers returns, for each remaining entry of the page, a function that causes the
// problem and returns the output that an operator would see.
func symptomProvokers() map[string]func(t *testing.T, w *testWorld, tools proctest.Tools) string {
	return map[string]func(t *testing.T, w *testWorld, tools proctest.Tools) string{
		"The HTTP proxy refuses":                   provokeProxyRefusal,
		"No request arrives":                       provokeNoRequests,
		"A retried job sends nothing":              provokeEmptyRetry,
		"The server is unknown":                    provokeUnknownServer,
		"The plugin is idle":                       provokeIdlePlugin,
		"The DICOMweb plugin is missing":           provokeMissingDICOMweb,
		"The backend is `memory`":                  provokeMemoryBackend,
		"No other instance answers":                provokeNoPeers,
		"The instances have different secrets":     provokeDifferentSecrets,
		"The instances are configured differently": provokeDifferentScopes,
		"Redis does not answer":                    provokeRedisDown,
		"Tokens are rejected before they expire":   provokeEarlyRevocation,
		"The provider's quota is nearly used up":   provokeQuotaWarning,
		"Orthanc does not start":                   provokeInvalidConfiguration,
		"Orthanc starts slowly":                    provokeSlowStart,
		"Orthanc cannot load the plugin":           provokeUnloadableLibrary,
		"The plugin is installed twice":            provokeTwoCopies,
	}
}

func TestSymptoms_OtherThanFailedSends(t *testing.T) {
	t.Parallel()
	tools := needOrthanc(t)
	quoted := quotedLines(t)
	for entry, provoke := range symptomProvokers() {
		t.Run(entry, func(t *testing.T) {
			t.Parallel()
			assertQuotesMatch(t, quoted[entry], provoke(t, newWorld(t, worldOptions{}), tools))
		})
	}
}

func TestSymptoms_EveryEntryIsProvoked(t *testing.T) {
	t.Parallel()
	failing, others := newWorld(t, worldOptions{}).failingServers(t), symptomProvokers()
	for entry := range quotedLines(t) {
		if failing[entry] == nil && others[entry] == nil && entry != commonFailureEntry {
			t.Errorf("no test provokes %q", entry)
		}
	}
}

// searchStudies queries the archive through an Orthanc, which needs a token.
func searchStudies(ctx context.Context, o *proctest.Orthanc) error {
	var found any
	return o.Post(ctx, "/dicom-web/servers/"+archive+"/qido", map[string]any{"Uri": "/studies"}, &found)
}

func provokeProxyRefusal(t *testing.T, w *testWorld, tools proctest.Tools) string {
	refusingProxy := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusProxyAuthRequired) })
	server := w.serverConfig()
	server["Url"] = "https://archive.example/dicom-web/"
	o := w.startOrthanc(t, tools, "orthanc", w.oauthSection("memory", map[string]any{"Servers": map[string]any{archive: server}}),
		map[string]any{"HttpProxy": strings.TrimPrefix(startServer(t, refusingProxy, idptest.ServerOptions{}).URL, "http://")})
	if err := searchStudies(t.Context(), o); err == nil {
		t.Error("works")
	}
	return o.Log(1 << 20)
}

func provokeNoRequests(t *testing.T, w *testWorld, tools proctest.Tools) string {
	return w.statusTable(t, w.startOrthanc(t, tools, "orthanc", w.oauthSection("memory"), nil))
}

// provokeEmptyRetry makes a job fail and resubmits it once the archive works again.
func provokeEmptyRetry(t *testing.T, w *testWorld, tools proctest.Tools) string {
	var repaired atomic.Bool
	server := w.serverConfig()
	server["Url"] = startServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !repaired.Load() {
			w.WriteHeader(http.StatusInsufficientStorage)
		}
	}), idptest.ServerOptions{}).URL
	o := w.startOrthanc(t, tools, "orthanc", w.oauthSection("memory", map[string]any{"Servers": map[string]any{archive: server}}), nil)
	id, err := o.ImportStudy(t.Context(), sampleStudies(t, tools, 1)[0])
	must(t, err)
	outputOfFailedSend(t, o, archive, id)
	repaired.Store(true)
	var jobs []string
	must(t, o.Get(t.Context(), "/jobs", &jobs))
	for _, job := range jobs {
		must(t, o.Post(t.Context(), "/jobs/"+job+"/resubmit", map[string]any{}, nil))
	}
	return w.waitForLog(t, o, "contained no images")
}

func provokeUnknownServer(t *testing.T, w *testWorld, tools proctest.Tools) string {
	o := w.startOrthanc(t, tools, "orthanc", w.oauthSection("memory"), nil)
	id, err := o.ImportStudy(t.Context(), sampleStudies(t, tools, 1)[0])
	must(t, err)
	must(t, o.Post(t.Context(), "/dicom-web/servers/archiv/stow", map[string]any{"Resources": []string{id}, "Synchronous": false}, nil))
	return w.waitForLog(t, o, "Inexistent")
}

func provokeIdlePlugin(t *testing.T, w *testWorld, tools proctest.Tools) string {
	o, err := w.launchOrthanc(t, tools, "orthanc", nil, map[string]any{"DicomWeb": map[string]any{"Enable": true}})
	must(t, err)
	return o.Log(1<<20) + w.statusTable(t, o)
}

func provokeMissingDICOMweb(t *testing.T, w *testWorld, tools proctest.Tools) string {
	tools.DicomWeb = ""
	o, err := w.launchOrthanc(t, tools, "orthanc", w.oauthSection("memory"), nil)
	must(t, err)
	return w.waitForLog(t, o, "cannot register")
}

func provokeMemoryBackend(t *testing.T, w *testWorld, tools proctest.Tools) string {
	nodes := []*proctest.Orthanc{w.startOrthanc(t, tools, "a", w.oauthSection("memory"), nil), w.startOrthanc(t, tools, "b", w.oauthSection("memory"), nil)}
	for _, o := range nodes {
		must(t, searchStudies(t.Context(), o))
	}
	return w.statusTable(t, nodes...)
}

// startOrthancPair starts two Orthancs that list each other as peers. It applies change to the
// section of the second.
func (w *testWorld) startOrthancPair(t *testing.T, tools proctest.Tools, change func(section map[string]any)) (a, b *proctest.Orthanc) {
	t.Helper()
	ports := []int{w.freePort(t), w.freePort(t)}
	second := w.oauthSection("gossip", map[string]any{"Gossip": w.gossipSection("b", ports[1], ports...)})
	change(second)
	return w.startOrthanc(t, tools, "a", w.oauthSection("gossip", map[string]any{"Gossip": w.gossipSection("a", ports[0], ports...)}), nil),
		w.startOrthanc(t, tools, "b", second, nil)
}

func provokeNoPeers(t *testing.T, w *testWorld, tools proctest.Tools) string {
	o := w.startOrthanc(t, tools, "a", w.oauthSection("gossip", map[string]any{"Gossip": w.gossipSection("a", w.freePort(t), w.freePort(t))}), nil)
	return w.waitForLog(t, o, "no peer reachable") + w.statusTable(t, o)
}

func provokeDifferentSecrets(t *testing.T, w *testWorld, tools proctest.Tools) string {
	a, b := w.startOrthancPair(t, tools, func(section map[string]any) { section["Gossip"].(map[string]any)["SecretKey"] = randomKey() })
	return w.waitForLog(t, a, "peer rejected") + w.waitForLog(t, b, "peer rejected")
}

func provokeDifferentScopes(t *testing.T, w *testWorld, tools proctest.Tools) string {
	a, b := w.startOrthancPair(t, tools, func(section map[string]any) {
		server := w.serverConfig()
		server["Scope"] = "dicom archive"
		section["Servers"] = map[string]any{archive: server}
	})
	waitUntilJoined(t, a.Client, b.Client)
	printed := ""
	for _, o := range []*proctest.Orthanc{a, b} {
		must(t, searchStudies(t.Context(), o))
		servers, err := doRequest(t.Context(), o.Client, http.MethodGet, "/dicomweb-oauth/servers")
		must(t, err)
		printed += string(servers.body) + "\n"
	}
	return printed + w.statusTable(t, a, b)
}

func provokeRedisDown(t *testing.T, w *testWorld, tools proctest.Tools) string {
	section := w.oauthSection("redis", map[string]any{"Redis": map[string]any{"Host": "127.0.0.1", "Port": w.freePort(t)}})
	o := w.startOrthanc(t, tools, "orthanc", section, nil)
	return w.waitForLog(t, o, "redis unavailable") + w.statusTable(t, o)
}

// provokeEarlyRevocation simulates a provider that keeps one live token per client while another
// instance keeps requesting tokens.
func provokeEarlyRevocation(t *testing.T, w *testWorld, tools proctest.Tools) string {
	w.idp.SetSingleToken(true)
	o := w.startOrthanc(t, tools, "orthanc", w.oauthSection("memory"), nil)
	const warning = "repeatedly rejects"
	must(t, proctest.Eventually(t.Context(), 2*waitTimeout, func(ctx context.Context) error {
		w.idp.RevokeAll()         // as a grant to another instance would
		_ = searchStudies(ctx, o) // some of these fail
		if !strings.Contains(o.Log(1<<20), warning) {
			return fmt.Errorf("has not said %q", warning)
		}
		return nil
	}))
	return o.Log(1<<20) + w.statusTable(t, o)
}

// provokeQuotaWarning configures a budget of one token and uses it.
func provokeQuotaWarning(t *testing.T, w *testWorld, tools proctest.Tools) string {
	o := w.startOrthanc(t, tools, "orthanc", w.oauthSection("memory", map[string]any{"TokenBudget": map[string]any{"PerMonth": 1}}), nil)
	must(t, searchStudies(t.Context(), o))
	return w.statusTable(t, o)
}

func provokeInvalidConfiguration(t *testing.T, w *testWorld, tools proctest.Tools) string {
	o, err := w.launchOrthanc(t, tools, "orthanc", w.oauthSection("memory", map[string]any{"CacheBackends": "memory"}), nil)
	if err == nil {
		t.Error("Orthanc starts")
	}
	twice := configCase{files: map[string]string{"dicomweb.json": `{"DicomWeb": {"Enable": true}}`, "oauth.json": `{"DicomWeb": {"OAuth": {` + serversJSON + `}}}`}}
	dir, port := twice.writeFolder(t, tools)
	_, log := tryStartOrthanc(t, w.fleet, tools, "twice", dir, port, nil)
	output, _ := runCommand(t, "check", dir)
	return o.Log(1<<20) + log + output
}

// provokeSlowStart puts the secret file on a mount that does not respond.
func provokeSlowStart(t *testing.T, w *testWorld, tools proctest.Tools) string {
	testenv.RequireFullRun(t, testenv.Privileges)
	dir := t.TempDir()
	end, err := hung.Mount(dir)
	if err != nil {
		testenv.SkipOrFail(t, "no file system that hangs can be made here: %v", err)
	}
	t.Cleanup(end)
	server := w.serverConfig()
	server["ClientSecretFile"] = dir + "/archive.secret"
	o, err := w.launchOrthanc(t, tools, "orthanc", w.oauthSection("memory", map[string]any{"Servers": map[string]any{archive: server}}), nil)
	if err == nil {
		t.Error("Orthanc starts")
	}
	return strings.ReplaceAll(o.Log(1<<20), dir, "/etc/orthanc")
}

// waitForLog waits until an Orthanc has logged text and returns its log.
func (w *testWorld) waitForLog(t *testing.T, o *proctest.Orthanc, text string) string {
	t.Helper()
	eventually(t, func(context.Context) error {
		if !strings.Contains(o.Log(1<<20), text) {
			return fmt.Errorf("%s has not said %q", o.Name, text)
		}
		return nil
	})
	return o.Log(1 << 20)
}
