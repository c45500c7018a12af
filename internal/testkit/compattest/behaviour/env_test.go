package behaviour

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/bcrypt"

	"orthanc-oauth/internal/testkit/compattest"
	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

const (
	user       = "modality"
	password   = "password-of-the-modality"
	adminToken = "admin-token-0123456789abcdefghijklmnopqrstuvwxyz"
	clientID   = "radiology"
	// clientSecret has characters that must be encoded in a form and in Basic authentication.
	clientSecret = "client+secret/0123456789=abcdefghijklmnop"

	// waitTimeout bounds each wait. It is far longer than any step takes on a busy machine.
	waitTimeout = time.Minute
)

// plainClient sends Accept-Encoding only if a scenario says so, and uses no proxy.
var plainClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DisableCompression: true}}

// A testEnv holds the servers, files and processes for running one scenario on one build.
type testEnv struct {
	// A scenario's setUp may replace these handlers, or change the servers before they start.
	archive, provider             http.Handler
	archiveServer, providerServer *httptest.Server
	idp                           *idptest.IdP      // the default provider
	placeholders                  map[string]string // see expand

	build      compattest.Build
	fleet      *proctest.Fleet
	transcript *transcript
	env        []string
	settings   map[string]any // config.json, for Orthanc
	servers    []*httptest.Server

	process     *proctest.Process // the sidecar or Orthanc
	orthanc     *proctest.Orthanc
	data, admin proctest.Client
	step        atomic.Int32 // number of the running step

	mu              sync.Mutex
	tokens          []string // in the order in which they were granted
	revoked         int      // how many of the first tokens the archive rejects
	archiveRequests int
}

func newTestEnv(ctx context.Context, s scenario, build compattest.Build, tr *transcript) (*testEnv, error) {
	f, err := proctest.New(ctx, proctest.Options{})
	if err != nil {
		return nil, err
	}
	w := &testEnv{build: build, fleet: f, transcript: tr, placeholders: map[string]string{"{dir}": f.Dir()}}
	w.archive = idptest.NewTarget(idptest.TargetConfig{})
	w.useProvider(idptest.Options{}, idptest.Client{Secrets: []string{clientSecret}})
	w.archiveServer = w.newServer("{archive}", w.serveArchive)
	w.providerServer = w.newServer("{provider}", w.serveProvider)
	if s.setUp != nil {
		s.setUp(w)
	}
	for _, server := range w.servers {
		server.Start()
	}
	if err := w.prepare(s); err != nil {
		w.close()
		return nil, err
	}
	return w, nil
}

// newServer returns a loopback server that the testEnv starts and closes. The placeholder expands
// to its host and port.
func (w *testEnv) newServer(placeholder string, handler http.HandlerFunc) *httptest.Server {
	server := httptest.NewUnstartedServer(handler)
	w.placeholders[placeholder] = server.Listener.Addr().String()
	w.servers = append(w.servers, server)
	return server
}

// useProvider replaces the provider by a new one with these options and this client.
func (w *testEnv) useProvider(opts idptest.Options, client idptest.Client) {
	client.ID = clientID
	opts.Clients = []idptest.Client{client}
	w.idp = idptest.New(opts)
	w.provider = w.idp
}

// prepare chooses the instance's ports, and writes its files and its environment.
func (w *testEnv) prepare(s scenario) error {
	for _, name := range []string{"{data}", "{admin}", "{closed}"} {
		port, err := freeport.Take()
		if err != nil {
			return err
		}
		w.placeholders[name] = net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	}
	const lowestAcceptedCost = 5
	hash, err := bcrypt.GenerateFromPassword([]byte(password), lowestAcceptedCost)
	if err != nil {
		return err
	}
	files := map[string]string{"users": user + ":" + string(hash), "password": password, "admin-token": adminToken, "client-secret": clientSecret}
	maps.Copy(files, s.files)
	if files["config.json"] == "" {
		if files["config.json"], err = s.configuration(); err != nil {
			return err
		}
	}
	for name, text := range files {
		if _, err := w.fleet.WriteFile(name, []byte(w.expand(text))); err != nil {
			return err
		}
	}
	if s.host == plugin {
		if err := json.Unmarshal([]byte(w.expand(files["config.json"])), &w.settings); err != nil {
			return err
		}
	}
	// The proxy of the machine that runs the test must not take part.
	for _, name := range []string{"http_proxy", "https_proxy", "all_proxy", "no_proxy"} {
		w.env = append(w.env, name+"=", strings.ToUpper(name)+"=")
	}
	for _, variable := range s.env {
		w.env = append(w.env, w.expand(variable))
	}
	return nil
}

// configuration returns the text of the scenario's configuration file.
func (s scenario) configuration() (string, error) {
	var errs []error
	merge := func(object map[string]any, members string) map[string]any {
		errs = append(errs, json.Unmarshal([]byte("{"+members+"}"), &object))
		maps.DeleteFunc(object, func(_ string, value any) bool { return value == nil })
		return object
	}
	server := merge(map[string]any{
		"Url": "http://{archive}/dicom-web/", "TokenEndpoint": "http://{provider}/token",
		"ClientId": clientID, "ClientSecretFile": "{dir}/client-secret",
	}, s.server)
	section := map[string]any{"Servers": map[string]any{"pacs": server}}
	if s.host != plugin {
		maps.Copy(section, map[string]any{"Listen": "{data}", "AdminListen": "{admin}", "UsersFile": "{dir}/users", "AdminTokenFile": "{dir}/admin-token"})
	}
	text, err := json.Marshal(merge(map[string]any{"DicomWebOAuth": merge(section, s.section)}, s.root))
	return string(text), errors.Join(append(errs, err)...)
}

// expand replaces the placeholders in a text of a scenario:
//
//	{archive}, {provider}  host and port of these servers
//	{data}, {admin}        host and port of the instance's listeners
//	{closed}               host and port at which nothing listens
//	{dir}                  the folder with config.json and the scenario's files
func (w *testEnv) expand(text string) string {
	for placeholder, value := range w.placeholders {
		text = strings.ReplaceAll(text, placeholder, value)
	}
	return text
}

// runSteps starts the instance and runs the steps. If the instance refuses to start, that is a
// result and not an error.
func (w *testEnv) runSteps(ctx context.Context, s scenario) error {
	var err error
	switch s.host {
	case sidecar:
		err = w.startSidecar(ctx)
	case plugin:
		err = w.startOrthanc(ctx)
	}
	if _, ended := errors.AsType[*proctest.ExitedError](err); ended {
		w.recordFact("start refused with exit code %d", w.process.ExitCode())
		return nil
	} else if err != nil {
		return err
	}
	for _, run := range s.steps {
		number := w.step.Add(1)
		ctx, cancel := context.WithTimeout(ctx, waitTimeout)
		err := run(ctx, w)
		cancel()
		if err != nil {
			// The next steps still run, and the transcript lacks the result of this one.
			w.transcript.addNote(fmt.Sprintf("step %d: failed: %v", number, err))
		}
	}
	w.mu.Lock()
	requests, tokens := w.archiveRequests, len(w.tokens)
	w.mu.Unlock()
	// How often a rejected token is tried again depends on its age, so this count is only a note.
	w.transcript.addNote(fmt.Sprintf("archive requests: %d.", requests))
	w.recordFact("tokens granted: %d.", tokens)
	return nil
}

func (w *testEnv) startSidecar(ctx context.Context) (err error) {
	w.data = proctest.Client{Base: w.expand("http://{data}"), User: user, Password: password, HTTP: plainClient}
	w.admin = proctest.Client{Base: w.expand("http://{admin}"), Token: adminToken, HTTP: plainClient}
	w.process, err = w.fleet.Start(proctest.Spec{Name: "sidecar", Path: w.build.Binary, Args: []string{"serve", w.expand("{dir}/config.json")}, Env: w.env})
	if err != nil {
		return err
	}
	return proctest.Eventually(ctx, waitTimeout, func(ctx context.Context) error {
		if !w.process.Running() {
			return proctest.Permanent(&proctest.ExitedError{Name: w.process.Name, State: w.process.State()})
		}
		return w.ready(ctx)
	})
}

// ready returns an error until the instance has prepared the keys of its servers, which
// takes long on a busy machine.
func (w *testEnv) ready(ctx context.Context) error {
	var status struct {
		Data struct {
			Pending int `json:"keys_pending"`
		}
	}
	if err := w.admin.Get(ctx, "/dicomweb-oauth/status?quiet", &status); err != nil {
		return err
	}
	if status.Data.Pending > 0 {
		return errors.New("keys are still being prepared")
	}
	return nil
}

func (w *testEnv) startOrthanc(ctx context.Context) (err error) {
	tools := proctest.FindTools()
	w.orthanc, err = w.fleet.StartOrthanc(ctx, proctest.OrthancConfig{
		Tools: tools, Name: "orthanc", Plugins: []string{tools.DicomWeb, w.build.Plugin},
		Settings: w.settings, User: user, Password: password, Env: w.env,
	})
	if w.orthanc != nil {
		w.process = w.orthanc.Process
	}
	if err != nil {
		return err
	}
	w.orthanc.HTTP = plainClient
	w.data, w.admin = w.orthanc.Client, w.orthanc.Client
	return proctest.Eventually(ctx, waitTimeout, func(ctx context.Context) error {
		if w.settings["DicomWebOAuth"] == nil && w.settings["DicomWeb"] == nil {
			return w.ready(ctx) // The plugin is idle and registers no server.
		}
		return errors.Join(w.ready(ctx), w.orthanc.CheckServerRegistered(ctx, "pacs"))
	})
}

func (w *testEnv) close() {
	if w.process != nil {
		w.process.Kill() // An orderly stop takes longer, and has its own step.
		w.transcript.addNote("log:\n" + w.process.Log(8<<10))
	}
	w.fleet.Close()
	for _, server := range slices.Backward(w.servers) {
		server.CloseClientConnections()
		server.Close()
	}
}
