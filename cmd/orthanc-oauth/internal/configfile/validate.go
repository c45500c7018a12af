package configfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/node"
	"orthanc-oauth/internal/app/setup"
	"orthanc-oauth/internal/util/textfile"
)

// Read returns a configuration file as it is written, without validating its settings.
func Read(name string) (setup.ConfigFile, error) {
	if info, err := os.Stat(name); err == nil && info.IsDir() {
		return setup.ConfigFile{}, errors.New("this is a folder, not a file")
	}
	files, err := config.ReadAgain(name)
	if err != nil {
		return setup.ConfigFile{}, err
	}
	text := files[0].Text
	if !utf8.Valid(text) { // UTF-16 is saved as UTF-8 after the change. Any other file keeps its byte order mark.
		text = textfile.Decode(text)
	}
	return setup.ParseConfigFile(string(text))
}

// AdminSettingsError returns the mistake in a configuration that hides the sidecar's admin API, or
// nil: invalid JSON, or an invalid address, token file or certificate.
func AdminSettingsError(configFile string) error {
	files, err := config.ReadAgain(configFile)
	if err != nil {
		return nil //nolint:nilerr // The caller has its own error for an unreadable file.
	}
	_, problems, _ := Validate(files, true, configFile)
	for _, p := range problems {
		if p.WholeFile || strings.Contains(p.Path, "Admin") || strings.Contains(p.Path, "ListenTLS") {
			return errors.New(p.String())
		}
	}
	return nil
}

// IsSidecarConfigOnWindows reports whether a file is checked as a sidecar's without --sidecar. On
// Windows, a file with a sidecar's settings can have no other use.
func IsSidecarConfigOnWindows(name string) bool {
	if !machine.IsWindows {
		return false
	}
	file, err := Read(name)
	return err == nil && file.Sidecar().UsersFile != ""
}

// maxInputBytes is larger than any acceptable configuration. It keeps an endless pipe from filling
// the memory.
const maxInputBytes = 16 << 20

// LoadAndValidate reads the named files and folders, or standard input for "-", and passes them to
// Validate.
func LoadAndValidate(cmd *cobra.Command, sidecar bool, names ...string) (*config.Config, config.Errors, error) {
	var files []config.File
	var err error
	if names[0] == "-" {
		files = make([]config.File, 1)
		files[0].Text, err = io.ReadAll(io.LimitReader(cmd.InOrStdin(), maxInputBytes))
	} else {
		files, err = config.Read(names...)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("cannot read the configuration: %w", err)
	}
	return Validate(files, sidecar, names...)
}

// Validate parses files, which were read from the paths in from. It returns the configuration
// and the mistakes in it. The error is non-nil only if the validation itself failed.
func Validate(files []config.File, sidecar bool, from ...string) (*config.Config, config.Errors, error) {
	return ValidateWithOptions(files, config.Options{Sidecar: sidecar, Expand: true, SourcePaths: from, OtherWorkingDir: !sidecar && from[0] != "-"})
}

// ValidateWithOptions is like Validate, with all options of the parser.
func ValidateWithOptions(files []config.File, opts config.Options) (*config.Config, config.Errors, error) {
	conf, err := config.ParseFiles(files, opts)
	problems, isAboutFile := errors.AsType[config.Errors](err)
	if err != nil && !isAboutFile {
		return nil, nil, err
	}
	if len(problems) == 0 {
		problems = node.CheckAccounts(conf)
	}
	if len(problems) == 0 && opts.Sidecar {
		if _, _, err := ReadCredentials(conf.Sidecar); err != nil {
			problems = config.Errors{{Code: config.InvalidValue, Message: err.Error()}}
		}
	}
	return conf, problems, nil
}
