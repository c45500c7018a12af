//go:build chaos

package archtest

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The mirror of this test has dropped Debian 11, or is missing, as on Ubuntu. The archive passes on the files
// of this machine's mirror, so they have Debian's signature unless the test changes them.
func TestOldLibc_FallsBackToTheSignedArchive(t *testing.T) {
	output, err := exec.CommandContext(t.Context(), "../../../scripts/debian-mirror").Output()
	if err != nil {
		t.Fatal(err)
	}
	source, err := url.Parse(strings.TrimSpace(string(output)))
	if err != nil {
		t.Fatal(err)
	}
	passOn := func(r *httputil.ProxyRequest) { r.SetURL(source) }
	routes := http.NewServeMux()
	routes.Handle("/signed/", http.StripPrefix("/signed", &httputil.ReverseProxy{Rewrite: passOn}))
	routes.Handle("/changed/", http.StripPrefix("/changed", &httputil.ReverseProxy{Rewrite: passOn, ModifyResponse: changeRelease}))
	server := httptest.NewServer(routes)
	defer server.Close()

	outdatedMirror := "echo " + server.URL + "/dropped"
	const noMirror = "exit 1"
	for name, c := range map[string]struct{ findMirror, archive string }{
		"signed":             {outdatedMirror, "signed"},
		"changed":            {outdatedMirror, "changed"},
		"dropped":            {outdatedMirror, "dropped"},
		"no mirror, signed":  {noMirror, "signed"},
		"no mirror, changed": {noMirror, "changed"},
	} {
		t.Run(name, func(t *testing.T) {
			isAccepted := c.archive == "signed"
			checkout := t.TempDir()
			const run = `mkdir "$1/deploy" "$1/scripts"; cp ../../../deploy/oldlibc "$1/deploy"
				printf '#!/bin/sh\n%s\n' "$2" >"$1/scripts/debian-mirror"; chmod +x "$1/scripts/debian-mirror"
				DEBIAN_ARCHIVE=$3 "$1/deploy/oldlibc" g++ "$(dpkg --print-architecture)" "$(g++ -dumpmachine)"`
			output, err := exec.CommandContext(t.Context(), "sh", "-ec", run, "sh", checkout, c.findMirror, server.URL+"/"+c.archive).CombinedOutput()
			libraries, _ := filepath.Glob(checkout + "/.cache/libc/*/lib/*/libc-2.31.so") // The pattern is valid.
			if (err == nil) != isAccepted || (len(libraries) == 1) != isAccepted {
				t.Errorf("the result is %v, with the libraries %q:\n%s", err, libraries, output)
			}
			if left, _ := os.ReadDir(checkout + "/.cache/libc"); !isAccepted && len(left) > 0 {
				t.Errorf("a failed download has left %v, which the next build would use", left)
			}
		})
	}
}

// changeRelease changes a field of the signed list of files, and keeps its length.
func changeRelease(response *http.Response) error {
	original := response.Body
	defer original.Close()
	body, err := io.ReadAll(original)
	response.Body = io.NopCloser(bytes.NewReader(bytes.Replace(body, []byte("Label: Debian"), []byte("Label: Forged"), 1)))
	return err
}
