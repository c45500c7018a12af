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
	shellBlock      = regexp.MustCompile("(?ms)^```sh\n(.*?)^```")
	fleetDefinition = regexp.MustCompile(`(?m)^fleet=.*\n`)
	localCommand    = regexp.MustCompile(`(?m)^orthanc-oauth (?:status|doctor)(?: --bundle \S+)?$`)
)

// shellBlocksByHeading returns the blocks of shell commands of a page of docs/operations, by the
// heading that they stand under.
func shellBlocksByHeading(t *testing.T, page string) map[string][]string {
	t.Helper()
	text, err := os.ReadFile("../../docs/operations/" + page)
	must(t, err)
	blocks := map[string][]string{}
	for _, part := range regexp.MustCompile(`(?m)^#+ `).Split(string(text), -1) {
		heading, _, _ := strings.Cut(part, "\n")
		for _, found := range shellBlock.FindAllStringSubmatch(part, -1) {
			blocks[heading] = append(blocks[heading], found[1])
		}
	}
	return blocks
}

// runShell runs commands in a folder as an operator would, with this program as
// orthanc-oauth, and returns what they print.
func runShell(t *testing.T, dir, stdin, commands string) (string, error) {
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

// sidecarFleet are sidecars that share tokens by gossip. Each has the files of a page's
// /etc/orthanc in a folder of its own.
type sidecarFleet []*sidecarProcess

func startSidecarFleet(t *testing.T, n int) (all sidecarFleet) {
	t.Helper()
	port, err := freeport.Take()
	must(t, err)
	key := runCommand(t, "", "keygen").out
	for i := range n {
		more := map[string]any{"CacheBackend": "gossip", "Gossip": gossipSettings(i, port)}
		if i > 0 {
			more["Servers"] = all[0].section().Servers
		}
		p := newProcess(t, more)
		p.writeFile("gossip.key", key)
		p.start()
		all = append(all, p)
	}
	return all
}

// gossipSettings gives instance i a loopback address of its own, as the port is everybody's.
func gossipSettings(i, port int) map[string]any {
	return map[string]any{
		"BindAddr": fmt.Sprintf("127.0.0.%d", i+1), "BindPort": port, "SecretKeyFile": "gossip.key",
		"Peers": []string{fmt.Sprintf("127.0.0.1:%d", port), fmt.Sprintf("127.0.0.2:%d", port)},
	}
}

// section returns what the instance was started with.
func (p *sidecarProcess) section() (section struct{ Gossip, Servers map[string]any }) {
	p.t.Helper()
	text, err := os.ReadFile(filepath.Join(p.dir, "sidecar.json"))
	must(p.t, err)
	must(p.t, json.Unmarshal(text, &section))
	return section
}

// grantedTokens is how many tokens the provider has given out.
func (p *sidecarProcess) grantedTokens() int { return p.idp.Counts().ByAnswer["granted"] }

// runBlock carries out a block as it stands on its page, but for names, with /etc/orthanc at
// dir.
func (s sidecarFleet) runBlock(t *testing.T, dir, stdin, block string) (string, error) {
	t.Helper()
	fleet := "--token-file " + filepath.Join(s[0].dir, "admin.token")
	for _, p := range s {
		fleet += " http://" + p.admin
	}
	names := strings.NewReplacer("/etc/orthanc", dir, "/root", s[0].dir, "archive.secret", "client.secret", " archive ", " pacs ")
	block = localCommand.ReplaceAllString(fleetDefinition.ReplaceAllString(names.Replace(block), ""), "$0 $$fleet")
	return runShell(t, dir, stdin, "fleet='"+fleet+"'\n"+block)
}

// waitForOutput runs a block that changes nothing until it prints what is wanted.
func (s sidecarFleet) waitForOutput(t *testing.T, block string, want ...string) {
	t.Helper()
	eventually(t, func() error {
		out, _ := s.runBlock(t, s[0].dir, "", block) // its exit code is of what it has found
		for _, text := range want {
			if !strings.Contains(out, text) {
				return fmt.Errorf("want %q, got\n%s", text, out)
			}
		}
		return nil
	})
}

// mustRunBlock runs a block that has to succeed.
func (s sidecarFleet) mustRunBlock(t *testing.T, p *sidecarProcess, stdin, block string) string {
	t.Helper()
	out, err := s.runBlock(t, p.dir, stdin, block)
	if err != nil || strings.Contains(out, "canary") {
		t.Errorf("%s%v\n%s", block, err, out)
	}
	return out
}

// waitForLog waits until every instance has written a line so often.
func (s sidecarFleet) waitForLog(t *testing.T, line string, times int) {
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
	checked := 0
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
		checked++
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
	if checked < 40 {
		t.Errorf("%d lines; the test has gone blind", checked)
	}
}
