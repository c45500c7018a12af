package demo

import (
	"fmt"
	"strings"
)

const (
	// commandIndent precedes each line of the guide that can be pasted into a shell.
	commandIndent = "    "
	// continuation breaks a command that would not fit into 80 columns.
	continuation = " \\\n" + commandIndent + "  "
)

// guide writes the playground's addresses, and commands that the user can paste.
type guide struct {
	opts   PlaygroundOptions
	ports  playgroundPorts
	client clientSettings
	victim int // the index of the instance to kill, which is the leader if there is one
}

// guideStep is one thing to try.
type guideStep struct {
	title    string
	commands []string
}

// welcome returns the text that follows the start. A terminal gets only the first step, because the others would
// push it and the addresses off a screen of 24 lines.
func (g guide) welcome() string {
	var b strings.Builder
	fmt.Fprintf(&b, "\nConfiguration: %s\nLogs: %s\n", g.opts.Config, g.opts.Link)
	b.WriteString(g.addresses())
	b.WriteString("\nPaste these commands into a second terminal, in the same folder.\n")
	if g.opts.IsTerminal {
		b.WriteString(formatSteps(g.steps()[:1]))
		fmt.Fprintf(&b, "Then follow docs/tutorial.md, or list all steps:\n%scat %s\n", commandIndent, g.file(stepsFile))
	} else {
		b.WriteString(formatSteps(g.steps()))
	}
	b.WriteString("\nEvery request to the identity provider appears below. Press Ctrl-C to stop.\n")
	return b.String()
}

func (g guide) addresses() string {
	var b strings.Builder
	if !g.opts.Sidecars {
		for i, port := range g.ports.http {
			fmt.Fprintf(&b, "Web page of %s: http://%s/dicomweb-oauth/ui/\n", instanceName(i), loopback(port))
		}
		return b.String()
	}
	for i, port := range g.ports.http {
		fmt.Fprintf(&b, "Sidecar %s: admin at %s, DICOMweb at %s\n", instanceName(i), loopback(port), loopback(g.ports.dicomweb[i]))
	}
	fmt.Fprintf(&b, "This prints a link to the web page of %s:\n%s%s\n", instanceName(0), commandIndent, g.command("ui", g.ports.http[0]))
	return b.String()
}

func (g guide) steps() []guideStep {
	name := instanceName(g.victim)
	lookTitle := "See where each instance got its token. Only gossip has a leader."
	killTitle := "Kill " + name + ". The other two still send."
	if g.opts.Backend == gossipBackend {
		lookTitle = "See where each instance got the token, and which is its LEADER."
		killTitle = "Kill the leader, now " + name + ". The other two still send."
	}
	steps := []guideStep{
		{"Send a study from each instance.", []string{g.send()}},
		{lookTitle, []string{g.command("keys", g.ports.http[:]...)}},
		{killTitle, []string{g.control("kill", name), g.send()}},
		{"Start it again, and send from all three.", []string{g.control("start", name), g.send()}},
		{"Read the four key metrics of " + instanceName(0) + ".", []string{
			"curl -K " + g.file(adminOptionsFile) + " " + loopback(g.ports.http[0]) + "/dicomweb-oauth/metrics |",
			"  grep -E '^orthanc_oauth_(cache_(hits|misses|errors)|token_acquisitions)'",
		}},
	}
	doctor := g.command("doctor", g.ports.http[:]...)
	if g.opts.Backend == memoryBackend {
		return append(steps, guideStep{"Let doctor check the sharing.", []string{doctor}})
	}
	last := instanceName(initialInstances - 1) // It is not in Peers, so the others do not keep trying to reach it.
	return append(steps, guideStep{"Restart " + last + " with CacheBackend memory, and let doctor find that.", []string{
		g.control("start", last) + " -d backend=memory", doctor,
	}})
}

func (g guide) file(name string) string { return g.opts.Link + "/" + name }

// command returns a command of orthanc-oauth that calls the instances with the given admin ports.
func (g guide) command(name string, ports ...int) string {
	var addresses []string
	for _, port := range ports {
		addresses = append(addresses, loopback(port))
	}
	login := " "
	if g.client.adminToken != "" {
		login = " --token-file " + g.file(adminTokenFile) + continuation
	}
	return g.opts.Command + " " + name + login + strings.Join(addresses, " ")
}

// send returns the command that sends a study from every instance.
func (g guide) send() string {
	ports := g.client.sendPorts
	hosts := fmt.Sprintf("127.0.0.1:{%d,%d,%d}", ports[0], ports[1], ports[2]) // curl expands the braces.
	return "curl -K " + g.file(sendOptionsFile) + continuation + "'" + hosts + g.client.sendPath + "'"
}

func (g guide) control(action, name string) string {
	return "curl --noproxy '*' -X POST " + loopback(g.ports.control) + "/" + action + "/" + name
}

func formatSteps(steps []guideStep) string {
	var b strings.Builder
	for i, step := range steps {
		fmt.Fprintf(&b, "%d. %s\n", i+1, step.title)
		for _, command := range step.commands {
			b.WriteString(commandIndent + command + "\n")
		}
	}
	return b.String()
}
