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
	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

// These environment variables name the binary under test and the folder in which scripts/foreign
// has installed the third-party programs.
const (
	binaryVar  = "ORTHANC_OAUTH_BINARY"
	foreignVar = "ORTHANC_OAUTH_FOREIGN"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// Every provider is configured with these values.
const (
	scope               = "dicomweb"
	audience            = "https://archive.example/dicom-web"
	secret              = "se+cr/et=%zz-of-a-client" // contains every character that URL encoding changes
	introspectionClient = "guard"                    // the client as which resource servers introspect tokens
	introspectionSecret = "plain-secret-of-the-guard"
)

// startTimeout allows for the slowest program, Django, on a busy machine.
const startTimeout = 30 * time.Second

// testWorld holds the processes of the product and of the third-party servers.
type testWorld struct {
	*proctest.Fleet
	programDir string
}

func newWorld(t *testing.T) *testWorld {
	t.Helper()
	if os.Getenv(binaryVar) == "" || os.Getenv(foreignVar) == "" {
		testenv.SkipOrFail(t, "%s and %s are not set: make chaos SUITE=foreign sets them", binaryVar, foreignVar)
	}
	return &testWorld{Fleet: fleettest.New(t), programDir: os.Getenv(foreignVar)}
}

// serverProgram describes how to start a third-party server. Its settings are passed as JSON in the
// variable FOREIGN.
type serverProgram struct {
	args     []string // a leading @/ stands for the folder of scripts/foreign
	settings map[string]any
}

// startProgram starts a program and waits until it responds on its port.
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
			return proctest.Permanent(fmt.Errorf("%s has ended: %s", name, process.Log(2<<10)))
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

// renderConfig renders a template from the folder guards and returns the path of the result.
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

// These are the credentials for the sidecar's data path and admin routes.
const (
	user, password = "modality", "canary-user-word"
	adminToken     = "canary-admin-word"
)

// startSidecar starts the product with the given servers.
func (w *testWorld) startSidecar(t *testing.T, servers map[string]any) *proctest.Sidecar {
	t.Helper()
	hash, err := httpauth.HashPassword(password)
	must(t, err)
	s, err := w.StartSidecar(t.Context(), proctest.SidecarConfig{
		Binary: os.Getenv(binaryVar), Name: "sidecar", Section: map[string]any{"Servers": servers},
		Users: user + ":" + hash + "\n", User: user, Password: password, Token: adminToken,
	})
	must(t, err)
	return s
}

// sendRequest sends one request and returns the status and body of the response.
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
