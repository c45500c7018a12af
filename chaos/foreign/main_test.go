//go:build chaos

package foreign

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"text/template"
	"time"

	"go.uber.org/goleak"

	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

// The variables that name what is tested, and the folder where scripts/foreign has
// put what it is tested with.
const (
	binaryVar  = "ORTHANC_OAUTH_BINARY"
	foreignVar = "ORTHANC_OAUTH_FOREIGN"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// What every provider here is set up with.
const (
	scope               = "dicomweb"
	audience            = "https://archive.example/dicom-web"
	secret              = "se+cr/et=%zz-of-a-client" // every character that encoding changes
	introspectionClient = "guard"                    // the client that resource servers ask as
	introspectionSecret = "plain-secret-of-the-guard"
)

// startTimeout is for the slowest to start, Django, on a busy machine.
const startTimeout = 30 * time.Second

// testWorld is a fleet of the product's processes and of others'.
type testWorld struct {
	*proctest.Fleet
	programDir string
}

func newWorld(t *testing.T) *testWorld {
	t.Helper()
	if os.Getenv(binaryVar) == "" || os.Getenv(foreignVar) == "" {
		testenv.Missing(t, "%s and %s are not set: make foreign sets them", binaryVar, foreignVar)
	}
	f, err := proctest.New(context.WithoutCancel(t.Context()), proctest.Options{})
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			for _, p := range f.Processes() {
				if p.Running() {
					t.Logf("the last of %s:\n%s", p.Name, p.Log(1<<10))
				}
			}
		}
		f.Close()
	})
	return &testWorld{Fleet: f, programDir: os.Getenv(foreignVar)}
}

// serverProgram is how a foreign server is started: with its settings in FOREIGN.
type serverProgram struct {
	args     []string // @/ at the start of one stands for the folder of scripts/foreign
	settings map[string]any
}

// startProgram starts a program and waits until its port answers.
func (w *testWorld) startProgram(t *testing.T, name string, port int, p serverProgram) *proctest.Process {
	t.Helper()
	settings := map[string]any{"port": port, "scope": scope, "audience": audience}
	maps.Copy(settings, p.settings)
	raw, err := json.Marshal(settings)
	must(t, err)
	args := make([]string, len(p.args))
	for i, arg := range p.args {
		if rest, ok := strings.CutPrefix(arg, "@/"); ok {
			arg = filepath.Join(w.programDir, rest)
		}
		args[i] = arg
	}
	began := time.Now()
	process, err := w.Start(proctest.Spec{Name: name, Path: args[0], Args: args[1:], Env: []string{"FOREIGN=" + string(raw)}})
	must(t, err)
	must(t, proctest.Eventually(t.Context(), startTimeout, func(ctx context.Context) error {
		if !process.Running() {
			return proctest.Final(fmt.Errorf("%s has ended: %s", name, process.Log(2<<10)))
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, localURL(port), nil)
		must(t, err)
		_, _, err = sendRequest(req)
		return err
	}))
	t.Logf("%s answers after %v", name, time.Since(began).Round(time.Millisecond))
	return process
}

func localURL(port int) string { return "http://127.0.0.1:" + strconv.Itoa(port) }

// renderConfig writes a file of the folder guards with its data filled in.
func (w *testWorld) renderConfig(t *testing.T, file string, data map[string]any) string {
	t.Helper()
	page, err := template.ParseFiles(filepath.Join("guards", file))
	must(t, err)
	var out bytes.Buffer
	must(t, page.Option("missingkey=error").Execute(&out, data))
	path, err := w.WriteFile(fmt.Sprint(data["Port"], "-", file), out.Bytes())
	must(t, err)
	return path
}

// Who may ask the sidecar.
const (
	user, password = "modality", "canary-user-word"
	adminToken     = "canary-admin-word"
)

// startSidecar starts the product with these servers.
func (w *testWorld) startSidecar(t *testing.T, servers map[string]any) *proctest.Sidecar {
	t.Helper()
	hash, err := httpauth.HashPassword(password)
	must(t, err)
	s, err := w.Sidecar(t.Context(), proctest.SidecarConfig{
		Binary: os.Getenv(binaryVar), Name: "sidecar", Section: map[string]any{"Servers": servers},
		Users: user + ":" + hash + "\n", User: user, Password: password, Token: adminToken,
	})
	must(t, err)
	return s
}

// sendRequest makes one request and returns its answer.
func sendRequest(req *http.Request) (int, []byte, error) {
	resp, err := client.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	return resp.StatusCode, raw, err
}

// client follows no redirect and keeps no connection.
var client = &http.Client{
	Transport:     &http.Transport{DisableKeepAlives: true},
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
