package wizard

import (
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/setup"
)

// The socket unit in deploy/systemd keeps the sidecar's port open during a restart. The service does not pull it
// in, because the unit has a fixed address, and a site with another Listen would then no longer start after an
// upgrade. So init, which knows the address, prints the steps that enable it.

const (
	systemdAdminFolder = "/etc/systemd/system"
	socketDropIns      = "orthanc-oauth.socket.d"
	// socketDropInName sorts after the override.conf of "systemctl edit", so its address takes precedence.
	socketDropInName = "sidecar-listen.conf"
)

var listenStreamLine = regexp.MustCompile(`(?m)^[ \t]*ListenStream[ \t]*=[ \t]*(\S+)`)

// serviceStartSteps returns the steps that run the service behind its socket, at the address in Listen. They
// close the port only if the socket is new or gets another address. Folder has the administrator's units.
func serviceStartSteps(folder, listen string) (steps []setup.Step) {
	restart := setup.Step{
		Instruction: "start the sidecar now and at every boot. If it is already running, this restarts it with the new files",
		Command:     "systemctl enable orthanc-oauth && systemctl restart orthanc-oauth",
	}
	address, isKnown := listenStreamFor(listen)
	if !isKnown {
		return []setup.Step{restart}
	}
	if address != configuredListenStream(folder) {
		dropIns := filepath.Join(folder, socketDropIns)
		// FreeBind lets the socket open at boot, before the machine has its address.
		lines := terminal.ShellArgs("[Socket]", "ListenStream=", "ListenStream="+address, "FreeBind=yes")
		steps = append(steps, setup.Step{
			Instruction: "tell systemd the address of the sidecar, so that it keeps the port open during a restart",
			Command:     "mkdir -p " + dropIns + ` && printf '%s\n' ` + lines + " > " + filepath.Join(dropIns, socketDropInName) + " && systemctl daemon-reload",
		})
	} else if machine.FileExists(filepath.Join(folder, "sockets.target.wants", "orthanc-oauth.socket")) {
		return []setup.Step{restart}
	}
	return append(steps, setup.Step{
		Instruction: "start the sidecar now and at every boot. If it is already running, choose a time when Orthanc sends nothing, because this closes its port for a moment",
		Command:     "systemctl stop orthanc-oauth.socket orthanc-oauth && systemctl enable --now orthanc-oauth.socket orthanc-oauth",
	})
}

// listenStreamFor converts Listen to systemd's notation, which has no host names. A port alone stands for all
// addresses of IPv4 and IPv6, as each wildcard does in Listen.
func listenStreamFor(listen string) (address string, isKnown bool) {
	resolved, err := net.ResolveTCPAddr("tcp", listen)
	switch {
	case err != nil, resolved.Port == 0:
		return "", false
	case resolved.IP == nil, resolved.IP.IsUnspecified():
		return strconv.Itoa(resolved.Port), true
	}
	return resolved.String(), true
}

// configuredListenStream returns the address in the last drop-in that has one, or else that of the shipped unit.
func configuredListenStream(folder string) string {
	address := setup.DefaultListen
	files, _ := filepath.Glob(filepath.Join(folder, socketDropIns, "*.conf")) // The pattern is valid.
	for _, file := range files {
		content, _ := os.ReadFile(file) //nolint:gosec // The file is a drop-in of systemd. An unreadable one counts as empty.
		for _, match := range listenStreamLine.FindAllSubmatch(content, -1) {
			address = string(match[1])
		}
	}
	return address
}
