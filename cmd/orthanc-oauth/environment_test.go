package main

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

func TestEnvironment_GivesItsLoginOnlyToItsAddress(t *testing.T) {
	var mu sync.Mutex
	var logins []string
	recordAs := func(name string) string {
		return startFakeServer(t, func(w http.ResponseWriter, r *http.Request) {
			user, password, _ := r.BasicAuth()
			mu.Lock()
			defer mu.Unlock()
			logins = append(logins, name+" "+user+":"+password)
			w.WriteHeader(http.StatusUnauthorized)
		})
	}
	own := recordAs("own")
	other := recordAs("other")
	passwordFile := filepath.Join(t.TempDir(), "password")
	must(t, os.WriteFile(passwordFile, []byte("word\n"), 0o600))
	t.Setenv("ORTHANC_OAUTH_URL", own+"/orthanc/")
	t.Setenv("ORTHANC_OAUTH_USER", "alice")
	t.Setenv("ORTHANC_OAUTH_PASSWORD_FILE", passwordFile)
	for _, c := range []struct {
		args, logins []string
		text         string
	}{
		{[]string{"verify", "archive"}, []string{"own alice:word"}, "check ORTHANC_OAUTH_USER"},
		{[]string{"send", "archive", "--all", "--yes", other + "/orthanc"}, []string{"other :"}, "sent only to " + own},
		{[]string{"verify", "archive", own + "/orthanc-2"}, []string{"own :"}, "sent only to"},
		{[]string{"verify", "archive", own + "/orthanc/../viewer"}, []string{"own :"}, "sent only to"},
		{[]string{"status", own + "/orthanc", other}, []string{"other :", "own alice:word"}, "sent only to"},
		{[]string{"verify", "archive", "--user", "bob", "--password-file", passwordFile, other}, []string{"other bob:word"}, "check --user"},
	} {
		got := runCommand(t, "", c.args...)
		mu.Lock()
		slices.Sort(logins)
		if !slices.Equal(slices.Compact(logins), c.logins) || !strings.Contains(got.out+got.errOut, c.text) {
			t.Errorf("%q has sent the logins %q, want %q and the text %q: %+v", c.args, logins, c.logins, c.text, got)
		}
		logins = nil
		mu.Unlock()
	}
	t.Setenv("ORTHANC_OAUTH_USER", "")
	wantTexts(t, runCommand(t, "", "verify", "archive"), exitUsage, "set both")
}
