package machine

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
)

// IsWindows selects the defaults and the advice for Windows.
const IsWindows = runtime.GOOS == "windows"

// SidecarFolder returns the default folder of a sidecar's configuration and secrets. On Linux, the
// systemd unit reads its files from there.
func SidecarFolder() string {
	if IsWindows {
		return filepath.Join(cmp.Or(os.Getenv("ProgramData"), `C:\ProgramData`), "orthanc-oauth")
	}
	return "/etc/orthanc-oauth"
}

// sidecarConfigName is the usual name of a sidecar's configuration.
const sidecarConfigName = "sidecar.json"

// IsInSidecarFolder reports whether a file is in SidecarFolder, or next to a sidecar's configuration.
func IsInSidecarFolder(file string) bool {
	folder, err := filepath.Abs(filepath.Dir(file))
	if err != nil {
		return false
	}
	return folder == SidecarFolder() || FileExists(filepath.Join(folder, sidecarConfigName))
}

// standardSidecarConfig returns the usual place of a sidecar's configuration.
func standardSidecarConfig() string { return filepath.Join(SidecarFolder(), sidecarConfigName) }

// DefaultSidecarConfig returns the configuration file that commands use if no other is named: that
// of the installed Windows service, or else the standard one.
func DefaultSidecarConfig() string { return cmp.Or(InstalledServiceConfig(), standardSidecarConfig()) }

// IsServiceConfig reports whether the installed Windows service uses file.
func IsServiceConfig(file string) bool {
	file, err := filepath.Abs(file)
	return err == nil && strings.EqualFold(file, InstalledServiceConfig())
}

// Superuser says who may read a sidecar's folder, as in "run this command as root".
func Superuser() string {
	if IsWindows {
		return `administrator (open the terminal with "Run as administrator")`
	}
	return "root"
}

// FileExists reports whether anything has the given name, even a broken link.
func FileExists(name string) bool {
	_, err := os.Lstat(name)
	return err == nil
}

// NoSidecarError says that a sidecar's configuration does not exist, and how to create it.
func NoSidecarError(configFile string) error {
	return fmt.Errorf(`no sidecar is set up here, because %s does not exist; run "%s"`, configFile, terminal.CommandLine("init --sidecar"))
}

// RequireDefaultSidecarConfig fails if args name no file and the default one does not exist.
func RequireDefaultSidecarConfig(args []string) error {
	if len(args) > 0 {
		return nil
	}
	if _, err := os.Stat(DefaultSidecarConfig()); errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w, or name another file", NoSidecarError(DefaultSidecarConfig()))
	}
	return nil
}

// ServiceInstallCommand returns the command that installs the service with a configuration.
func ServiceInstallCommand(configFile string) string {
	if configFile == standardSidecarConfig() {
		return terminal.CommandLine("service install")
	}
	return terminal.CommandLine("service install", terminal.ShellArg(configFile, "file"))
}
