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
	"orthanc-oauth/internal/testkit/testenv"
)

var (
	shellBlock      = regexp.MustCompile("(?ms)^ *```sh\n(.*?)^ *```")
	fleetDefinition = regexp.MustCompile(`(?m)^fleet=.*\n`)
	localCommand    = regexp.MustCompile(`(?m)^orthanc-oauth (?:status|doctor)(?: --bundle \S+)?$`)
)

// shellBlocksByHeading returns the shell code blocks of a page in docs/operations, grouped by
// heading.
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

func requirePOSIXShell(t *testing.T) {
	t.Helper()
	testenv.SkipOnWindows(t, "the commands are for the shell of Linux")
}

// runShell runs commands in dir, with the test binary on the PATH as orthanc-oauth, and returns
// their output.
func runShell(t *testing.T, dir, stdin, commands string) (string, error) {
	t.Helper()
	requirePOSIXShell(t)
	testenv.RequireFullRun(t, testenv.RealProcesses)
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

// sidecarFleet is a set of sidecars that share tokens by gossip. Each has its own folder in place
// of the documented /etc/orthanc.
type sidecarFleet []*sidecarProcess

func startSidecarFleet(t *testing.T, n int) sidecarFleet {
	t.Helper()
	requirePOSIXShell(t) // for runBlock
	port, err := freeport.Take()
	must(t, err)
	return startSidecarFleetWith(t, n, func(i int) map[string]any { return gossipSettings(i, port) })
}

// startSidecarFleetWith starts n sidecars, one after the other, with the Gossip settings that gossipOf returns.
func startSidecarFleetWith(t *testing.T, n int, gossipOf func(i int) map[string]any) (all sidecarFleet) {
	t.Helper()
	key := runCommand(t, "", "keygen").out
	for i := range n {
		more := map[string]any{"CacheBackend": "gossip", "Gossip": gossipOf(i)}
		if i > 0 {
			more["Servers"] = all[0].section().Servers
		}
		p := newProcess(t, more)
		p.writeFile("gossip.key", key)
		p.start()
		// On a busy machine, deriving the keys can take longer than a request waits for a token.
		eventually(t, func() error { return p.getAdmin(t.Context(), "/dicomweb-oauth/live?ready") })
		all = append(all, p)
	}
	return all
}

// gossipSettings gives instance i its own loopback address, because all instances use the same
// port.
func gossipSettings(i, port int) map[string]any {
	return map[string]any{
		"BindAddr": fmt.Sprintf("127.0.0.%d", i+1), "BindPort": port, "SecretKeyFile": "gossip.key",
		"Peers": []string{fmt.Sprintf("127.0.0.1:%d", port), fmt.Sprintf("127.0.0.2:%d", port)},
	}
}

// section returns the configuration with which the instance was started.
func (p *sidecarProcess) section() (section struct{ Gossip, Servers map[string]any }) {
	p.t.Helper()
	text, err := os.ReadFile(filepath.Join(p.dir, "sidecar.json"))
	must(p.t, err)
	must(p.t, json.Unmarshal(text, &section))
	return section
}

// grantedTokens returns how many tokens the provider has issued.
func (p *sidecarProcess) grantedTokens() int { return p.idp.Counts().ByAnswer["granted"] }

// runBlock runs a documented code block, with dir in place of /etc/orthanc and the test's own names
// and addresses.
func (s sidecarFleet) runBlock(t *testing.T, dir, stdin, block string) (string, error) {
	t.Helper()
	fleet := "--token-file " + filepath.Join(s[0].dir, "admin.token")
	for _, p := range s {
		fleet += " http://" + p.admin
	}
	names := strings.NewReplacer("/etc/orthanc", dir, "/root", s[0].dir, "archive.secret", "client.secret", " archive ", " pacs ", "chown orthanc:", "chown $(id -u)")
	block = localCommand.ReplaceAllString(fleetDefinition.ReplaceAllString(names.Replace(block), ""), "$0 $$fleet")
	return runShell(t, dir, stdin, "fleet='"+fleet+"'\n"+block)
}

// waitForOutput repeats a read-only block until its output contains all of want.
func (s sidecarFleet) waitForOutput(t *testing.T, block string, want ...string) {
	t.Helper()
	eventually(t, func() error {
		out, _ := s.runBlock(t, s[0].dir, "", block) // the exit code reflects the fleet's state
		for _, text := range want {
			if !strings.Contains(out, text) {
				return fmt.Errorf("want %q, got\n%s", text, out)
			}
		}
		return nil
	})
}

// mustRunBlock runs a block that must succeed without printing a secret.
func (s sidecarFleet) mustRunBlock(t *testing.T, p *sidecarProcess, stdin, block string) string {
	t.Helper()
	out, err := s.runBlock(t, p.dir, stdin, block)
	if err != nil || strings.Contains(out, "canary") {
		t.Errorf("%s%v\n%s", block, err, out)
	}
	return out
}

// waitForLog waits until every instance has logged line at least the given number of times.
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

// TestDocs_CommandLinesAreUnderstood parses every documented command line of this program, and
// validates its command, flags and number of arguments.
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
			for _, line := range regexp.MustCompile(`(?m)^ *orthanc-oauth .*$`).FindAllString(strings.ReplaceAll(block[1], "\\\n", ""), -1) {
				try(page, line)
			}
		}
	}
	if checked < 40 {
		t.Errorf("only %d command lines were found; the pattern may be outdated", checked)
	}
}
