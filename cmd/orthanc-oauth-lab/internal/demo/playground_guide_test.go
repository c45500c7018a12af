package demo

import (
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

const (
	tutorialPage   = "../../../../docs/tutorial.md"
	tutorialLeader = 2 // the index of the instance that the tutorial kills
)

// tutorialCommands returns the commands below a heading of the tutorial that begins with prefix. A block for
// sidecars takes the place of the block before it.
func tutorialCommands(t *testing.T, prefix string, forSidecars bool) string {
	t.Helper()
	page, err := os.ReadFile(tutorialPage)
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "## "+prefix)
	section, _, _ = strings.Cut(section, "\n##")
	var blocks []string
	for _, match := range regexp.MustCompile("(?s)(With sidecars:\n\n)?```sh\n(.*?)```").FindAllStringSubmatch(section, -1) {
		switch {
		case match[1] == "":
			blocks = append(blocks, match[2])
		case forSidecars:
			blocks[len(blocks)-1] = match[2]
		}
	}
	if len(blocks) == 0 {
		t.Fatalf("the tutorial has no commands below %q", prefix)
	}
	return strings.Join(blocks, "")
}

// defaultGuide returns the guide that make playground prints at a terminal.
func defaultGuide(forSidecars bool) guide {
	ports := defaultPlaygroundPorts()
	var deployment playgroundDeployment = &playgroundOrthancs{ports: ports}
	if forSidecars {
		deployment = &playgroundSidecars{sidecarDeployment: new(sidecarDeployment), ports: ports, adminToken: newSecret()}
	}
	return guide{ports: ports, client: deployment.clientSettings(), victim: tutorialLeader, opts: PlaygroundOptions{
		Config: "deploy/playground/orthanc.json", Command: "build/orthanc-oauth", Link: "build/playground",
		Backend: gossipBackend, Sidecars: forSidecars, IsTerminal: true,
	}}
}

func TestGuide_HasTheCommandsOfTheTutorial(t *testing.T) {
	for _, forSidecars := range []bool{false, true} {
		for i, step := range defaultGuide(forSidecars).steps() {
			got := strings.ReplaceAll(strings.Join(step.commands, "\n"), "\n"+commandIndent, "\n") + "\n"
			if want := tutorialCommands(t, strconv.Itoa(i+1), forSidecars); got != want {
				t.Errorf("step %d is\n%sbut the tutorial has\n%s", i+1, got, want)
			}
		}
	}
}

func TestGuide_FitsATerminal(t *testing.T) {
	const columns, rows, startLines = 80, 24, 1 + initialInstances
	for _, forSidecars := range []bool{false, true} {
		g := defaultGuide(forSidecars)
		welcome := g.welcome()
		if startLines+strings.Count(welcome, "\n") >= rows || !strings.Contains(welcome, g.steps()[0].commands[0]) {
			t.Errorf("the start and the first step must fit on %d lines:\n%s", rows, welcome)
		}
		for line := range strings.Lines(welcome + formatSteps(g.steps())) {
			if len(line) > columns {
				t.Errorf("this line is too long: %s", line)
			}
		}
	}
}
