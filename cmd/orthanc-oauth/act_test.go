package main

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"
)

func TestAct_TestsInvalidatesAndClears(t *testing.T) {
	t.Parallel()
	p := startProcess(t, nil)
	as := func(args ...string) result {
		return command(t, "", append(args, "--token-file", filepath.Join(p.dir, "admin.token"), "http://"+p.admin)...)
	}
	for _, c := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"test", "pacs"}, exitOK, "token yes, archive yes"},
		{[]string{"invalidate", "pacs"}, exitOK, "done    valid for "},
		{[]string{"clear"}, exitOK, "done"},
		{[]string{"test", "other/name"}, exitFailed, "no server of this name is configured"},
	} {
		got := as(c.args...)
		if got.code != c.code || !strings.Contains(got.out, c.want) || strings.Contains(got.out, "canary") {
			t.Errorf("%v: want code %d and %q, got %+v", c.args, c.code, c.want, got)
		}
	}
	var answers []acted
	if got := as("test", "pacs", "--json"); json.Unmarshal([]byte(got.out), &answers) != nil || len(answers) != 1 || answers[0].Result == nil {
		t.Errorf("%+v", got)
	}
	if got := command(t, "", "test", "pacs", "http://"+p.admin); got.code != exitFailed || !strings.Contains(got.out, "--token-file") {
		t.Errorf("without credentials: %+v", got)
	}
	if got := command(t, "", "test"); got.code != exitUsage {
		t.Errorf("without a server: %+v", got)
	}
}

func TestAct_SaysWhyThereIsNoToken(t *testing.T) {
	t.Parallel()
	p := newProcess(t, nil)
	p.write("client.secret", "canary-wrong-word-of-length")
	p.start()
	got := command(t, "", "test", "pacs", "--token-file", filepath.Join(p.dir, "admin.token"), "http://"+p.admin)
	if got.code != exitFailed || !strings.Contains(got.out, "AUTH-001: ") || !strings.Contains(got.out, "check ClientId and the client secret") || strings.Contains(got.out, "canary") {
		t.Errorf("%+v", got)
	}
}
