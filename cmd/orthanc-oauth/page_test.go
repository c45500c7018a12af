package main

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/freeport"
)

var (
	shellBlock  = regexp.MustCompile("(?ms)^```sh\n(.*?)^```")
	definition  = regexp.MustCompile(`(?m)^fleet=.*\n`)
	thisMachine = regexp.MustCompile(`(?m)^orthanc-oauth (?:status|doctor)(?: --bundle \S+)?$`)
)

// blocksOf returns the blocks of shell commands of a page of docs/operations, by the
// heading that they stand under.
func blocksOf(t *testing.T, page string) map[string][]string {
	t.Helper()
	text, err := os.ReadFile("../../docs/operations/" + page)
	must(t, err)
	by := map[string][]string{}
	for _, part := range regexp.MustCompile(`(?m)^#+ `).Split(string(text), -1) {
		heading, _, _ := strings.Cut(part, "\n")
		for _, found := range shellBlock.FindAllStringSubmatch(part, -1) {
			by[heading] = append(by[heading], found[1])
		}
	}
	return by
}

// shell runs commands in a folder as an operator would, with this program as
// orthanc-oauth, and returns what they print.
func shell(t *testing.T, dir, stdin, commands string) (string, error) {
	t.Helper()
	self, err := os.Executable()
	must(t, err)
	bin := t.TempDir()
	must(t, os.Symlink(self, filepath.Join(bin, "orthanc-oauth")))
	sh := exec.CommandContext(t.Context(), "sh", "-ec", "umask 022\n"+commands)
	sh.Dir, sh.Stdin = dir, strings.NewReader(stdin)
	sh.Env = append(os.Environ(), asProgram+"=1", "PATH="+bin+":"+os.Getenv("PATH"))
	out, err := sh.CombinedOutput()
	return string(out), err
}

// siblings are sidecars that share tokens by gossip. Each has the files of a page's
// /etc/orthanc in a folder of its own.
type siblings []*process

func startSiblings(t *testing.T, n int) (all siblings) {
	t.Helper()
	port, err := freeport.Take()
	must(t, err)
	key := command(t, "", "keygen").out
	for i := range n {
		more := map[string]any{"CacheBackend": "gossip", "Gossip": gossipAt(i, port)}
		if i > 0 {
			more["Servers"] = all[0].section().Servers
		}
		p := newProcess(t, more)
		p.write("gossip.key", key)
		p.start()
		all = append(all, p)
	}
	return all
}

// gossipAt gives instance i a loopback address of its own, as the port is everybody's.
func gossipAt(i, port int) map[string]any {
	return map[string]any{
		"BindAddr": fmt.Sprintf("127.0.0.%d", i+1), "BindPort": port, "SecretKeyFile": "gossip.key",
		"Peers": []string{fmt.Sprintf("127.0.0.1:%d", port), fmt.Sprintf("127.0.0.2:%d", port)},
	}
}

// section returns what the instance was started with.
func (p *process) section() (section struct{ Gossip, Servers map[string]any }) {
	p.t.Helper()
	text, err := os.ReadFile(filepath.Join(p.dir, "sidecar.json"))
	must(p.t, err)
	must(p.t, json.Unmarshal(text, &section))
	return section
}

// granted is how many tokens the provider has given out.
func (p *process) granted() int { return p.idp.Counts().ByAnswer["granted"] }

// run carries out a block as it stands on its page, but for names, with /etc/orthanc at
// dir.
func (s siblings) run(t *testing.T, dir, stdin, block string) (string, error) {
	t.Helper()
	fleet := "--token-file " + filepath.Join(s[0].dir, "admin.token")
	for _, p := range s {
		fleet += " http://" + p.admin
	}
	names := strings.NewReplacer("/etc/orthanc", dir, "/root", s[0].dir, "archive.secret", "client.secret", " archive ", " pacs ")
	block = thisMachine.ReplaceAllString(definition.ReplaceAllString(names.Replace(block), ""), "$0 $$fleet")
	return shell(t, dir, stdin, "fleet='"+fleet+"'\n"+block)
}

// says runs a block that changes nothing until it prints what is wanted.
func (s siblings) says(t *testing.T, block string, want ...string) {
	t.Helper()
	eventually(t, func() error {
		out, _ := s.run(t, s[0].dir, "", block) // its exit code is of what it has found
		for _, text := range want {
			if !strings.Contains(out, text) {
				return fmt.Errorf("want %q, got\n%s", text, out)
			}
		}
		return nil
	})
}

// does runs a block that has to succeed.
func (s siblings) does(t *testing.T, p *process, stdin, block string) string {
	t.Helper()
	out, err := s.run(t, p.dir, stdin, block)
	if err != nil || strings.Contains(out, "canary") {
		t.Errorf("%s%v\n%s", block, err, out)
	}
	return out
}

// logged waits until every instance has written a line so often.
func (s siblings) logged(t *testing.T, line string, times int) {
	t.Helper()
	eventually(t, func() error {
		for _, p := range s {
			if n := strings.Count(p.logs.String(), line); n < times {
				return fmt.Errorf("%q %d times in\n%s", line, n, p.logs)
			}
		}
		return nil
	})
}

// TestDocs_CommandLinesAreUnderstood parses every line of a document that calls this
// program: its command, its flags and how many arguments it has.
func TestDocs_CommandLinesAreUnderstood(t *testing.T) {
	t.Parallel()
	seen := 0
	try := func(page, line string) {
		line, _, _ = strings.Cut(line, " #")
		line = regexp.MustCompile(`[<|>&)].*|\$fleet`).ReplaceAllString(line, "")
		root, _ := newRootCommand()
		cmd, rest, err := root.Find(strings.Fields(strings.ReplaceAll(line, `"`, ""))[1:])
		if err == nil {
			err = cmd.ParseFlags(rest)
		}
		if err == nil {
			err = cmd.ValidateArgs(cmd.Flags().Args())
		}
		if err != nil {
			t.Errorf("%s: %s\n%v", page, line, err)
		}
		seen++
	}
	pages := []string{"../../README.md"}
	must(t, filepath.WalkDir("../../docs", func(path string, _ fs.DirEntry, err error) error {
		if filepath.Ext(path) == ".md" {
			pages = append(pages, path)
		}
		return err
	}))
	for _, page := range pages {
		text, err := os.ReadFile(page)
		must(t, err)
		for _, block := range shellBlock.FindAllStringSubmatch(string(text), -1) {
			for _, line := range regexp.MustCompile(`(?m)^orthanc-oauth .*$`).FindAllString(block[1], -1) {
				try(page, line)
			}
		}
	}
	if seen < 40 {
		t.Errorf("%d lines; the test has gone blind", seen)
	}
}
