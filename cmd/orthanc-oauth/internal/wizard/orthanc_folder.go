package wizard

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/setup"
)

// Orthanc merges all *.json files of its folder, so the plugin also depends on files that init does not
// write. The code in this file reads them.

// isReadByOrthanc reports whether the output file is part of an Orthanc's configuration folder, so
// that a mistake in it would keep Orthanc from starting.
func (d *configDraft) isReadByOrthanc() bool {
	folder := filepath.Dir(d.output)
	return isJSONFile(d.output) && (folder == OrthancFolder || machine.FileExists(filepath.Join(folder, "orthanc.json")))
}

func isJSONFile(name string) bool { return strings.EqualFold(filepath.Ext(name), ".json") }

// otherOrthancFiles returns the files that Orthanc reads together with the output file.
func (d *configDraft) otherOrthancFiles() (names []string) {
	if !d.isReadByOrthanc() {
		return nil
	}
	folder := filepath.Dir(d.output)
	entries, _ := os.ReadDir(folder) // newDraft reports an unusable folder.
	for _, entry := range entries {
		name := filepath.Join(folder, entry.Name())
		if name != d.output && isJSONFile(name) && !entry.IsDir() {
			names = append(names, name)
		}
	}
	return names
}

// rejectSectionInOtherFile fails if another file in Orthanc's folder already has the section.
// Orthanc does not start with two of them.
func (d *configDraft) rejectSectionInOtherFile() error {
	for _, name := range d.otherOrthancFiles() {
		if file, err := configfile.Read(name); err == nil && file.HasOrthancSection() {
			return fmt.Errorf("%s already has settings for orthanc-oauth, and Orthanc does not start if two files have them; to add the server to that file, run init with --output %s and without --force", name, terminal.ShellArg(name, "file"))
		}
	}
	return nil
}

// applyOrthancSettings parses d.conf again with Orthanc's own settings, so that the test and the warnings
// match those of the running plugin. None of these settings is written.
func (d *configDraft) applyOrthancSettings() error {
	if d.Sidecar || d.conf == nil {
		return nil
	}
	opts := config.Options{Expand: true, SourcePaths: []string{d.output}, OtherWorkingDir: true, OrthancFiles: d.otherOrthancFiles()}
	if d.existing != nil { // If that file has errors, confText holds only the new server.
		opts.OrthancFiles = append(opts.OrthancFiles, d.output)
	}
	if len(opts.OrthancFiles) == 0 {
		return nil
	}
	conf, problems, err := configfile.ValidateWithOptions([]config.File{{Text: []byte(d.confText)}}, opts)
	if err != nil {
		return err
	}
	for _, p := range problems {
		d.warn("Orthanc's own settings were not used, because of an error that init did not cause; correct it before you restart: " + p.String())
	}
	if len(problems) == 0 {
		configfile.AddFileWarnings(conf, opts.SourcePaths)
		d.conf = conf
	}
	return nil
}

// pluginSteps repeats the warnings about plugins that Orthanc would not load, because the restart is
// useless without them.
func (d *configDraft) pluginSteps() (steps []setup.Step) {
	for _, message := range configfile.DescribeMissingPlugins(d.conf, []string{d.output}) {
		steps = append(steps, setup.Step{Instruction: "before the restart, correct Plugins: " + message})
	}
	return steps
}
