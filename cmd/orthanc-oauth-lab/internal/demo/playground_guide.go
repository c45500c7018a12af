package demo

import (
	"fmt"
	"strings"
)

// commandIndent precedes each line of the guide that can be pasted into a shell.
const commandIndent = "    "

// guideStep is one thing to try.
type guideStep struct {
	title    string
	commands []string
}

// guide returns the addresses of the playground, and commands that the user can paste. Victim is the index of
// the instance to kill, which is the leader if there is one.
func (p *playground) guide(victim int) string {
	var b strings.Builder
	fmt.Fprintf(&b, "\nConfiguration: %s\nLogs: %s\n", p.opts.Config, p.fleet.Dir())
	for i, port := range p.ports.http {
		fmt.Fprintf(&b, "Web page of %s: http://%s/dicomweb-oauth/ui/\n", instanceName(i), loopback(port))
	}
	b.WriteString("\nPaste these commands into a second terminal, in the same folder.\n")
	for number, step := range p.guideSteps(victim) {
		fmt.Fprintf(&b, "%d. %s\n", number+1, step.title)
		for _, command := range step.commands {
			b.WriteString(commandIndent + command + "\n")
		}
	}
	b.WriteString("\nEvery request to the identity provider appears below. Press Ctrl-C to stop.\n")
	return b.String()
}

func (p *playground) guideSteps(victim int) []guideStep {
	name := instanceName(victim)
	survivor := (victim + 1) % initialInstances
	var addresses []string
	for _, port := range p.ports.http {
		addresses = append(addresses, loopback(port))
	}
	onAll := func(command string) string {
		return p.opts.Command + " " + command + " " + strings.Join(addresses, " ")
	}
	send := func(hosts string) string {
		return "curl --noproxy '*' -sS -d '@" + p.sendRequestFile + "' \\\n" +
			commandIndent + "  '" + hosts + "/dicom-web/servers/" + archive + "/stow'"
	}
	allHosts := fmt.Sprintf("127.0.0.1:{%d,%d,%d}", p.ports.http[0], p.ports.http[1], p.ports.http[2]) // curl expands the braces.
	control := func(action, name string) string {
		return "curl --noproxy '*' -X POST " + loopback(p.ports.control) + "/" + action + "/" + name
	}
	lookTitle := "See where each instance got its token. Only gossip has a leader."
	killTitle := "Kill " + name + ", and send from another instance."
	if p.opts.Backend == gossipBackend {
		lookTitle = "See where each instance got the token, and which is its LEADER."
		killTitle = "Kill the leader, now " + name + ", and send from another instance."
	}
	steps := []guideStep{
		{"Send a study from each instance. Each responds with the ID of its job.", []string{send(allHosts)}},
		{lookTitle, []string{onAll("keys")}},
		{killTitle, []string{control("kill", name), send(addresses[survivor])}},
		{"Start it again, and send from it.", []string{control("start", name), send(addresses[victim])}},
		{"Read the four key metrics of " + instanceName(survivor) + ".", []string{
			"curl --noproxy '*' -sS " + addresses[survivor] + "/dicomweb-oauth/metrics |",
			"  grep -E '^orthanc_oauth_(cache_(hits|misses|errors)|token_acquisitions)'",
		}},
	}
	if p.opts.Backend == memoryBackend {
		return append(steps, guideStep{"Let doctor check the sharing.", []string{onAll("doctor")}})
	}
	last := instanceName(initialInstances - 1) // It is not in Peers, so the others do not keep trying to reach it.
	return append(steps, guideStep{"Restart " + last + " with CacheBackend memory, and let doctor find that.", []string{
		control("start", last) + " -d backend=memory", onAll("doctor"),
	}})
}
