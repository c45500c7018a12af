package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// postAdmin sends a POST request to an admin route.
func postAdmin(p *plugin, path string) restResponse {
	return p.ServeAdmin(restRequest{method: http.MethodPost, path: path})
}

func TestReload_RegistersAddedServersAndDeletesRemovedOnes(t *testing.T) {
	requireNoLeak(t)
	remote := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/token" {
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, `{"access_token":"canary-token","token_type":"Bearer","expires_in":3600}`)
		}
	}))
	defer remote.Close()
	t.Setenv("ARCHIVE", "archive")
	folder := t.TempDir()
	file := filepath.Join(folder, "orthanc.json")
	write := func(conf string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(conf), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	o := newFakeOrthanc()
	o.conf, o.args = nodeConfig(remote.URL, ""), []string{"--verbose", folder}
	write(o.conf)
	p, err := loadPlugin(o, newNode)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	p.Started()
	names := func(want ...string) func() error {
		return func() error {
			found := o.registeredServers()
			for _, name := range want {
				if _, ok := found[name]; !ok || len(found) != len(want) {
					return fmt.Errorf("registered: %v, want %v", found, want)
				}
			}
			return nil
		}
	}
	eventually(t, names("pacs"))

	write(strings.Replace(o.conf, `"pacs"`, `"${ARCHIVE}"`, 1))
	if a := postAdmin(p, "/dicomweb-oauth/reload"); a.status != http.StatusOK || !strings.Contains(string(a.body), "added: archive; removed: pacs") {
		t.Fatalf("%d %s", a.status, a.body)
	}
	if err := names("archive")(); err != nil {
		t.Error(err) // There is no wait, because the caller may send right after the reload.
	}
	server := o.registeredServers()["archive"]
	resp, err := getViaLoopback(t, &fakeNode{creds: loopbackCredentials{server.Username, p.registrar.desired["archive"].Password}}, server.URL+"studies", p.registrar.desired["archive"].Password)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Errorf("the new server: %v, %v", resp, err)
	}
	resp.Body.Close()

	write(`{"DicomWeb": {"OAuth": {`)
	if a := postAdmin(p, "/dicomweb-oauth/reload"); a.status != http.StatusUnprocessableEntity || names("archive")() != nil {
		t.Errorf("half a file: %d %s", a.status, a.body)
	}
	p.Stopped()
	if found := o.registeredServers(); len(found) != 0 {
		t.Errorf("left at the end: %v", found)
	}
}

func TestReload_WithoutAFileThereIsNothingToRead(t *testing.T) {
	o := newFakeOrthanc()
	o.conf = nodeConfig("http://127.0.0.1:1", "")
	p, err := loadPlugin(o, newNode)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	if a := postAdmin(p, "/dicomweb-oauth/reload"); a.status != http.StatusUnprocessableEntity || !strings.Contains(string(a.body), "without a configuration file") {
		t.Errorf("%d %s", a.status, a.body)
	}
}

func TestReload_AnIdlePluginNeedsARestart(t *testing.T) {
	o := newFakeOrthanc()
	o.conf = `{}`
	p, err := loadPlugin(o, newNode)
	if err != nil {
		t.Fatal(err)
	}
	if a := postAdmin(p, "/dicomweb-oauth/reload"); a.status != http.StatusConflict || !strings.Contains(string(a.body), "needs a restart") {
		t.Errorf("%d %s", a.status, a.body)
	}
}

func TestLoad_RefusesASecondExcludeThatOrthancHasDropped(t *testing.T) {
	withKeys := func(keys string) string {
		return strings.Replace(nodeConfig("https://pacs.example", ""), `"ClientId"`, keys+`"ClientId"`, 1)
	}
	file := filepath.Join(t.TempDir(), "orthanc.json")
	if err := os.WriteFile(file, []byte(withKeys(`"Exclude": ["PatientID=RES-*"], "Exclude": [], `)), 0o600); err != nil {
		t.Fatal(err)
	}
	o := newFakeOrthanc()
	o.conf = withKeys(`"Exclude": [], `)
	o.args = []string{file}
	if _, err := loadPlugin(o, newNode); err == nil || !strings.Contains(err.Error(), `key "Exclude" appears twice`) {
		t.Errorf("the error is %v, want one about the repeated key", err)
	}
}

func TestLoad_RefusesARuleThatIsNotUTF8InItsFile(t *testing.T) {
	withRule := func(name string) string {
		return strings.Replace(nodeConfig("https://pacs.example", ""), `"ClientId"`, `"Exclude": ["PatientName=`+name+`"], "ClientId"`, 1)
	}
	file := filepath.Join(t.TempDir(), "orthanc.json")
	if err := os.WriteFile(file, []byte(withRule("Fant\xf4me")), 0o600); err != nil {
		t.Fatal(err)
	}
	o := newFakeOrthanc()
	o.conf = withRule("Fant\U0010d940") // Orthanc joins the invalid byte with the next ones.
	o.args = []string{file}
	if _, err := loadPlugin(o, newNode); err == nil || !strings.Contains(err.Error(), "not valid UTF-8") {
		t.Errorf("the error is %v", err)
	}
}
