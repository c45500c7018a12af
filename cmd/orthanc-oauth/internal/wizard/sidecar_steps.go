package wizard

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/setup"
	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/netx/netutil"
)

// OrthancEntry is the entry of Orthanc's DicomWeb.Servers that points to the sidecar.
type OrthancEntry struct {
	URL      string `json:"Url"`
	Username string `json:"Username"`
	Password string `json:"Password,omitempty"`
	Timeout  int    `json:"Timeout"` // seconds for a whole transfer

	HasDelete                        *bool `json:"HasDelete,omitempty"`
	ChunkedTransfers                 *bool `json:"ChunkedTransfers,omitempty"`
	HasWadoRsUniversalTransferSyntax *bool `json:"HasWadoRsUniversalTransferSyntax,omitempty"`
}

// minEntryTimeout is the least time that Orthanc allows for a transfer through the sidecar, as it
// does with the plugin. Orthanc's own default of one minute would cancel large uploads.
const minEntryTimeout = time.Hour

// sidecarReport tells how to connect Orthanc to the sidecar. Its JSON form has no password, because
// automation tools log the output of commands.
type sidecarReport struct {
	Entry        OrthancEntry `json:"entry"`
	PasswordFile string       `json:"password_file,omitempty"` // empty if init does not know Orthanc's password

	password config.Secret
}

func (d *configDraft) newSidecarReport() *sidecarReport {
	s := d.written.Sidecar()
	_, port, _ := net.SplitHostPort(s.Listen)
	r := &sidecarReport{Entry: OrthancEntry{
		URL:      configfile.ListenerScheme(s) + net.JoinHostPort(configfile.HostForClients(d.output, s), cmp.Or(port, "PORT")) + "/" + url.PathEscape(d.Server) + "/",
		Username: orthancLogin, Timeout: int(minEntryTimeout.Seconds()),
	}}
	for _, server := range d.conf.Servers {
		if e, options := &r.Entry, server.DICOMweb; server.Name == d.Server {
			e.Timeout = max(e.Timeout, int(server.Timeout.Seconds()))
			e.HasDelete, e.ChunkedTransfers, e.HasWadoRsUniversalTransferSyntax = options.HasDelete, options.ChunkedTransfers, options.HasWadoRsUniversalTransferSyntax
		}
	}
	file := filepath.Join(d.answers["folder"], PasswordFileName)
	if password, err := configfile.ReadOneLineSecret(file); err == nil && acceptsLogin(configfile.PathInFolderOf(d.output, s.UsersFile), password) {
		r.PasswordFile, r.password = file, config.NewSecret(password)
	}
	return r
}

// acceptsLogin reports whether a users file accepts Orthanc's user name with the given password.
func acceptsLogin(usersFile, password string) bool {
	content, readErr := configfile.ReadSecretFile(usersFile)
	users, err := httpauth.NewUsers(content)
	login := &http.Request{Header: http.Header{}}
	login.SetBasicAuth(orthancLogin, password)
	return readErr == nil && err == nil && users.Authorize(login) == nil
}

// printEntry prints the entry for Orthanc's configuration, with the password.
func (r *sidecarReport) printEntry(w io.Writer, server string) error {
	entry := r.Entry
	entry.Password = cmp.Or(r.password.Reveal(), "PASSWORD")
	fmt.Fprintln(w)
	terminal.PrintWrapped(w, "", fmt.Sprintf(`Entry for Orthanc's configuration. If Orthanc already has a "DicomWeb" section, add only %q to its "Servers".`, server))
	if r.PasswordFile == "" {
		terminal.PrintWrapped(w, "", `Init does not know the passwords in the sidecar's UsersFile. Fill in Username and Password of one of its users, or add a user with "orthanc-oauth hash-password NAME".`)
	} else {
		terminal.PrintWrapped(w, "", "Keep the password secret: it gives access to the archive. It is also saved in "+r.PasswordFile)
	}
	fmt.Fprintln(w)
	return terminal.WriteJSON(w, map[string]any{"DicomWeb": map[string]any{"Servers": map[string]any{server: entry}}})
}

// sidecarSteps returns the steps that start the sidecar and connect Orthanc to it.
func (d *configDraft) sidecarSteps() []setup.Step {
	var variableSteps []setup.Step
	if name := d.answers["client-secret-env"]; name != "" {
		variableSteps = []setup.Step{{Instruction: "set " + name + " in the environment of the sidecar, which will not start without it. A service does not inherit the variable from this shell"}}
	}
	flag := "--sidecar"
	if d.output != machine.DefaultSidecarConfig() {
		flag = "--sidecar=" + terminal.ShellArg(d.output, "file")
	} else if machine.IsWindows {
		flag = ""
	}
	return slices.Concat(d.sidecarFleetSteps(), variableSteps, d.sidecarStartSteps(),
		d.remoteOrthancSteps(),
		[]setup.Step{
			{Instruction: "add the entry below to Orthanc's configuration, unless it is already there, and restart Orthanc when its job queue is empty. Orthanc needs its DICOMweb plugin"},
			{Instruction: "check that the sidecar can use the archive", Command: terminal.CommandLine("doctor", flag)},
		})
}

// sidecarFleetSteps returns the steps that let the sidecar share tokens with the peers in --peers.
func (d *configDraft) sidecarFleetSteps() (steps []setup.Step) {
	if d.answers["peers"] == "" {
		return nil
	}
	if file := d.answers["gossip-key-file"]; file != "" {
		steps = append(steps, setup.Step{Instruction: "give all instances the same gossip secret. To join an existing fleet, replace the content of " + file +
			" with that of the fleet's gossip.key. For a new fleet, copy this file to the other instances before you run init there"})
	}
	steps = append(steps, setup.Step{Instruction: "configure the archive on the other instances with the same values, including the secret or key. Otherwise they do not share its token"})
	if instruction := d.bindPortInstruction(); instruction != "" {
		return append(steps, setup.Step{Instruction: instruction})
	}
	return append(steps, firewallSteps(fmt.Sprint(d.conf.Gossip.BindPort), "the other instances", "TCP", "UDP")...)
}

// firewallSteps returns the steps that open a port. There is a command only for Windows, because
// other systems have no standard firewall.
func firewallSteps(port, clients string, protocols ...string) (steps []setup.Step) {
	for _, protocol := range protocols {
		step := setup.Step{Instruction: "allow " + clients + " to connect to " + protocol + " port " + port + " of this machine"}
		if machine.IsWindows {
			step.Command = "netsh advfirewall firewall add rule name=orthanc-oauth dir=in action=allow protocol=" + protocol + " localport=" + port
		}
		steps = append(steps, step)
	}
	return steps
}

// sidecarStartSteps returns the steps that make a sidecar run with the written configuration.
func (d *configDraft) sidecarStartSteps() []setup.Step {
	file := ""
	if d.output != machine.DefaultSidecarConfig() {
		file = terminal.ShellArg(d.output, "file")
	}
	start := []setup.Step{{Instruction: "start the sidecar. It runs in the foreground, so use a service manager to keep it running", Command: terminal.CommandLine("serve", file)}}
	restart := []setup.Step{{Instruction: "if the sidecar is already running, stop it first"}}
	if machine.IsWindows {
		start = d.windowsServiceSteps()
	}
	switch {
	case d.usesSystemdUnit():
		return d.systemdSteps()
	case d.reloadSuffices():
		return []setup.Step{{Instruction: "a running sidecar applies the change within 5 seconds, and needs no restart"}}
	case d.existing != nil && d.changesFleetOrListeners() && machine.InstalledServiceConfig() == "":
		return append(restart, start...)
	}
	return start
}

// windowsServiceSteps returns the steps that make the Windows service run with the written
// configuration. They depend on the installed service, so that each command succeeds.
func (d *configDraft) windowsServiceSteps() []setup.Step {
	const elevated = `. Use a terminal that you have opened with "Run as administrator"`
	install := setup.Step{Instruction: "install the sidecar as a Windows service" + elevated, Command: machine.ServiceInstallCommand(d.output)}
	start := setup.Step{Instruction: "start the service", Command: terminal.CommandLine("service start")}
	switch installed := machine.InstalledServiceConfig(); {
	case installed == "":
		return []setup.Step{install, start}
	case !machine.IsServiceConfig(d.output):
		return []setup.Step{{Instruction: "the installed service uses " + installed + ". To use the new file instead, remove that service", Command: terminal.CommandLine("service uninstall")}, install, start}
	case d.existing == nil || d.changesFleetOrListeners():
		return []setup.Step{{Instruction: "stop the service, because the change needs a restart" + elevated, Command: terminal.CommandLine("service stop")}, start}
	}
	start.Instruction = "start the service, unless it is running. A running service applies the change within 5 seconds"
	return []setup.Step{start}
}

// remoteOrthancSteps returns the steps that let an Orthanc on another machine reach the sidecar.
func (d *configDraft) remoteOrthancSteps() (steps []setup.Step) {
	s := d.written.Sidecar()
	if d.reloadSuffices() {
		return nil
	}
	if host, port, _ := net.SplitHostPort(s.Listen); !netutil.IsLoopback(host) {
		steps = firewallSteps(port, "Orthanc's machine", "TCP")
	}
	const setting = "the PEM file that HttpsCACertificates names in Orthanc's configuration"
	switch file := configfile.PathInFolderOf(d.output, s.CertFile); file {
	case "":
	case filepath.Join(d.answers["folder"], CertificateFileName):
		steps = append(steps, setup.Step{Instruction: "make Orthanc trust the sidecar's self-signed certificate: append the content of " + file + " to " + setting +
			". If that setting is empty, copy the certificate to Orthanc's machine and enter its path there"})
	default:
		steps = append(steps, setup.Step{Instruction: "make sure that the CA of " + file + " is in " + setting})
	}
	return steps
}
