package configfile

import (
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/internal/app/config"
)

// library is a plugin without which Orthanc sends nothing to an OAuth server.
type library struct {
	title   string
	file    string // the name under which it is usually installed
	matches func(path string) bool
}

var (
	oauthPlugin    = library{"the orthanc-oauth plugin", "libOrthancDicomWebOAuth.so", isOAuthPlugin}
	dicomWebPlugin = library{"Orthanc's DICOMweb plugin", "libOrthancDicomWeb.so", isDICOMwebPlugin}
)

// usualPluginFolders are where packages and container images install plugins.
var usualPluginFolders = []string{"/usr/share/orthanc/plugins", "/usr/local/share/orthanc/plugins"}

// startupPluginFolder is in the default Plugins of the image orthancteam/orthanc. The folder is optional,
// and the image links its own plugins there only when a container starts.
const startupPluginFolder = "/run/orthanc/plugins"

// isOAuthPlugin recognizes this product's plugin by its name, or a renamed copy by its Go package.
func isOAuthPlugin(path string) bool {
	if nameContains(path, "dicomweboauth") {
		return true
	}
	info, err := buildinfo.ReadFile(path)
	return err == nil && info.Path == "orthanc-oauth/plugin"
}

func isDICOMwebPlugin(path string) bool {
	return nameContains(path, "dicomweb") && !nameContains(path, "oauth")
}

func nameContains(path, part string) bool {
	return strings.Contains(strings.ToLower(filepath.Base(path)), part)
}

// DescribeMissingPlugins returns a message for each required plugin that Orthanc would not load with a
// configuration, which was read from paths. It returns nil if that cannot be known.
func DescribeMissingPlugins(conf *config.Config, paths []string) (messages []string) {
	needsPlugins := conf.IdleReason == "" && !conf.HasSidecarLogins && !machine.IsWindows
	isUnknown := func(entry string) bool { return isFolderUnknown(paths, entry) }
	if !needsPlugins || !conf.HasPlugins || slices.ContainsFunc(conf.Plugins, isUnknown) {
		return nil
	}
	files, err := listPluginFiles(conf.Plugins)
	if err != nil {
		return nil // Orthanc's user may be able to read what this user cannot.
	}
	required := []library{oauthPlugin}
	if !slices.ContainsFunc(conf.Plugins, isStartupFolder) {
		required = append(required, dicomWebPlugin)
	}
	for _, l := range required {
		if !slices.ContainsFunc(files, l.matches) {
			messages = append(messages, fmt.Sprintf("no entry leads to %s, so Orthanc cannot send to the archive; %s", l.title, l.adviseEntry(conf.Plugins)))
		}
	}
	return messages
}

// loadsOAuthPlugin reports whether an entry of Plugins is known to lead to this product's plugin.
func loadsOAuthPlugin(conf *config.Config) bool {
	files, err := listPluginFiles(conf.Plugins)
	return err == nil && slices.ContainsFunc(files, isOAuthPlugin)
}

// listPluginFiles returns the files that Orthanc loads for the entries of Plugins. In a folder, it loads
// only files that end in .so, and ignores subfolders.
func listPluginFiles(entries []string) (files []string, err error) {
	for _, entry := range entries {
		info, err := os.Stat(entry)
		switch {
		case errors.Is(err, os.ErrNotExist):
		case err != nil:
			return nil, err
		case !info.IsDir():
			files = append(files, entry)
		default:
			children, err := os.ReadDir(entry)
			if err != nil {
				return nil, err
			}
			for _, child := range children {
				if strings.EqualFold(filepath.Ext(child.Name()), ".so") {
					files = append(files, filepath.Join(entry, child.Name()))
				}
			}
		}
	}
	return slices.DeleteFunc(files, func(file string) bool { return !isRegularFile(file) }), nil
}

// adviseEntry says what to add to Plugins. It names a file, because a folder could contain a second copy
// of another plugin, with which Orthanc does not start.
func (l library) adviseEntry(entries []string) string {
	var folders []string
	for _, entry := range entries {
		folders = append(folders, filepath.Dir(entry))
	}
	for _, folder := range append(folders, usualPluginFolders...) {
		if file := absolutePath(filepath.Join(folder, l.file)); isRegularFile(file) {
			return fmt.Sprintf("add %q to Plugins in Orthanc's configuration", file)
		}
	}
	return fmt.Sprintf("install that plugin, then add its file to Plugins in Orthanc's configuration, usually %q", filepath.Join(usualPluginFolders[0], l.file))
}

// describePluginProblem describes the problem of a plugin or a folder of plugins. It returns "" if
// there is none.
func describePluginProblem(path string) string {
	if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) || isStartupFolder(path) {
		return ""
	}
	// Orthanc 1.12.7 and 1.13 refuse to start only if the path has the extension of a library.
	// Orthanc 1.10 starts in either case.
	effect := "Orthanc loads no plugin from it"
	if slices.Contains([]string{".so", ".dll", ".dylib"}, strings.ToLower(filepath.Ext(path))) {
		effect = "Orthanc will not start, or an older Orthanc starts without the plugin"
	}
	return fmt.Sprintf("%q does not exist, so %s; install the plugin, correct the path or remove it from the list", path, effect)
}

func isStartupFolder(path string) bool {
	return filepath.ToSlash(filepath.Clean(path)) == startupPluginFolder
}

// isRegularFile follows links, so it is false for a link whose target is gone.
func isRegularFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}
