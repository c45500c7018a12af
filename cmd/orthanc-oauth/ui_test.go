package main

import (
	"bytes"
	"io"
	"net/http"
	"net/http/cookiejar"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
)

// A browser cannot send a sidecar's admin token, so it logs in with a single-use link.
func TestUI_LoginLinkIsSingleUse(t *testing.T) {
	t.Parallel()
	p := startProcess(t, nil)
	var out, errOut bytes.Buffer
	if code := run([]string{"ui", "--token-file", filepath.Join(p.dir, "admin.token"), "http://" + p.admin + "/"}, nil, &out, &errOut); code != exitOK {
		t.Fatalf("%d %s", code, errOut.String())
	}
	link := strings.TrimSpace(out.String())
	jar, err := cookiejar.New(nil)
	must(t, err)
	operator, anonymous := &http.Client{Jar: jar}, http.DefaultClient
	request := func(client *http.Client, method, url string, header ...string) (int, string) {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), method, url, nil)
		must(t, err)
		for i := 0; i < len(header); i += 2 {
			req.Header.Set(header[i], header[i+1])
		}
		resp, err := client.Do(req)
		must(t, err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		must(t, err)
		return resp.StatusCode, string(body)
	}
	root := "http://" + p.admin + "/dicomweb-oauth/"
	if code, body := request(operator, http.MethodGet, link); code != http.StatusOK || !strings.Contains(body, "page.js") {
		t.Fatalf("%s: %d %s", link, code, body)
	}
	for _, c := range []struct {
		what        string
		who         *http.Client
		method, url string
		header      []string
		want        int
	}{
		{"the operator reads", operator, "GET", root + "servers", nil, 200},
		{"the operator starts a test", operator, "POST", root + "servers/pacs/test", nil, 200},
		{"a test started from another site's page", operator, "POST", root + "servers/pacs/test", []string{"Sec-Fetch-Site", "same-site"}, 403},
		{"a browser session requests a new link", operator, "POST", root + "ui/link", nil, 401},
		{"the link is used a second time", anonymous, "GET", link, nil, 401},
		{"an anonymous client reads", anonymous, "GET", root + "ui/", nil, 401},
		{"an anonymous client requests a link", anonymous, "POST", root + "ui/link", nil, 401},
	} {
		if code, body := request(c.who, c.method, c.url, c.header...); code != c.want {
			t.Errorf("%s: %d %s", c.what, code, body)
		}
	}
	p.stop()
	if strings.Contains(p.logs.String(), "code=") && strings.Contains(p.logs.String(), strings.Split(link, "code=")[1]) {
		t.Error("the log contains the login link")
	}
	if got := strings.Count(p.logs.String(), "event=session_began address=127.0.0.1"); got != 1 {
		t.Errorf("%d sessions in the log", got)
	}
}

func TestUI_AnOrthancHasItsOwnLogin(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	args := []string{"ui"}
	if machine.IsWindows { // the default there is the sidecar
		args = append(args, apiclient.DefaultInstance)
	}
	if code := run(args, nil, &out, io.Discard); code != exitOK || out.String() != apiclient.DefaultInstance+"/dicomweb-oauth/ui/\n" {
		t.Errorf("%d %s", code, out.String())
	}
}
