package wizard

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/setup"
)

// The service in deploy/systemd runs as a temporary user that cannot open the sidecar's folder.
// systemd gives it copies of the files that the unit lists. The code in this file makes sure that
// the service gets every file that the configuration names.

// filesInSystemdUnit lists the files that deploy/systemd/orthanc-oauth.service loads.
var filesInSystemdUnit = []string{"sidecar.json", UsersFileName, AdminTokenFileName, "archive.secret", "client.secret", "gossip.key"}

// usesSystemdUnit reports whether the systemd service will run the sidecar that init sets up.
func (d *configDraft) usesSystemdUnit() bool {
	return d.Sidecar && d.output == machine.DefaultSidecarConfig() && machine.FileExists("/run/systemd/system")
}

// isHiddenFromService reports whether the systemd service cannot read a file outside the sidecar's
// folder, because the file is not public or the unit hides its folder.
func isHiddenFromService(file string) bool {
	target, err := filepath.EvalSymlinks(file)
	isHiddenFolder := func(folder string) bool { return strings.HasPrefix(file, folder) || strings.HasPrefix(target, folder) }
	if err != nil || slices.ContainsFunc([]string{"/home/", "/root/", "/run/user/", "/tmp/", "/var/tmp/"}, isHiddenFolder) {
		return true
	}
	const othersRead, othersEnter = 0o004, 0o001
	for path, needed := target, os.FileMode(othersRead); path != "/"; path, needed = filepath.Dir(path), othersEnter {
		if info, err := os.Stat(path); err != nil || info.Mode()&needed == 0 {
			return true
		}
	}
	return false
}

// prepareForSystemd checks, before anything is written, whether the service can read the files that
// the user has named. As for the plugin, only a CA file is copied automatically.
func (d *configDraft) prepareForSystemd() error {
	for _, q := range d.method.Questions {
		var err error
		switch file := d.answers[q.Name]; {
		case q.Kind < setup.File || file == "":
		case q.Name != "ca-file":
			err = d.rejectFileHiddenFromService(q.Name, file)
		case d.serviceCannotRead(file):
			err = d.prepareCACopy(file, "the systemd service")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (d *configDraft) serviceCannotRead(file string) bool {
	return d.usesSystemdUnit() && filepath.Dir(file) != d.answers["folder"] && isHiddenFromService(file)
}

// rejectFileHiddenFromService fails if the service cannot read the file in a flag. --force skips
// this check, for a sidecar that is started in another way.
func (d *configDraft) rejectFileHiddenFromService(flag, file string) error {
	if d.Force || d.DryRun || !d.serviceCannotRead(file) {
		return nil
	}
	target := terminal.ShellArg(filepath.Join(d.answers["folder"], d.Server+"."+strings.TrimSuffix(flag, "-file")), "target")
	return fmt.Errorf("--%s: the systemd service cannot read %s, so the sidecar would not start; nothing was written. If you start the sidecar in another way, add --force, which also replaces an existing configuration file. Otherwise, copy the file with: install -m 600 %s %s and then run init with --%s %s",
		flag, file, terminal.ShellArg(file, "file"), target, flag, target)
}

// systemdSteps returns the steps that start or restart the service with the written configuration.
func (d *configDraft) systemdSteps() (steps []setup.Step) {
	if !isUnitInstalled("orthanc-oauth.service") || !isUnitInstalled("orthanc-oauth.socket") {
		steps = append(steps, setup.Step{Instruction: "install the service: copy orthanc-oauth.service and orthanc-oauth.socket from deploy/systemd in the source code to /etc/systemd/system, and this program to /usr/bin"})
	}
	if command := loadCredentialsCommand(d.written.SidecarFiles()); command != "" {
		steps = append(steps, setup.Step{Instruction: "tell systemd to pass the additional files to the service", Command: command})
	}
	return append(steps, serviceStartSteps(systemdAdminFolder, d.written.Sidecar().Listen)...)
}

func isUnitInstalled(unit string) bool {
	isInstalledIn := func(folder string) bool { return machine.FileExists(folder + "/systemd/system/" + unit) }
	return slices.ContainsFunc([]string{"/etc", "/lib", "/usr/lib", "/usr/local/lib"}, isInstalledIn)
}

// loadCredentialsCommand returns a command that adds to the service those of the configured files
// that are in the sidecar's folder and that the unit does not list. It returns "" if there are none.
func loadCredentialsCommand(files []string) string {
	lines := []string{"[Service]"}
	for _, name := range files {
		if name == filepath.Base(name) && !slices.Contains(filesInSystemdUnit, name) {
			lines = append(lines, "LoadCredential="+name+":"+filepath.Join(machine.SidecarFolder(), name))
		}
	}
	if len(lines) == 1 {
		return ""
	}
	const folder = "/etc/systemd/system/orthanc-oauth.service.d"
	return "mkdir -p " + folder + ` && printf '%s\n' ` + terminal.ShellArgs(lines...) + " > " + folder + "/init.conf && systemctl daemon-reload"
}
