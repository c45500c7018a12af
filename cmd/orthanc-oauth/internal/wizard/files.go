package wizard

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"orthanc-oauth/cmd/orthanc-oauth/internal/atomicfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/setup"
)

// pendingFile is a secret, key or CA file that will be written next to the configuration.
type pendingFile struct {
	name    string
	content config.Secret
	isNew   bool
	mode    fs.FileMode
}

// planForExistingFile decides what happens to an output file that exists: it is replaced, the server
// is added to it, or init fails.
func (d *configDraft) planForExistingFile() error {
	if !machine.FileExists(d.output) {
		return nil
	}
	d.replace = true
	if d.Force || config.SetsNothing(d.output) { // such as the example from the package
		return nil
	}
	file, err := configfile.Read(d.output)
	switch {
	case errors.Is(err, os.ErrPermission):
		return fmt.Errorf("you may not read %s; run init as %s", d.output, machine.Superuser())
	case err != nil:
		return fmt.Errorf("cannot add a server to %s: %w; correct the file, or replace it with --force", d.output, err)
	case file.HasServer(d.Server) && !d.Update:
		return fmt.Errorf("server %q already exists in %s; to add another archive, choose a new name with --name; to change this one, add --update; to replace the whole file, add --force", d.Server, d.output)
	}
	d.existing = &file
	if !d.cmd.Flag("sidecar").Changed && !d.isReadByOrthanc() && file.Sidecar().UsersFile != "" {
		d.Sidecar = true // only a sidecar uses this file
	}
	return nil
}

// writeFiles writes the secrets, and then calls writeConfig. On failure, it removes
// the files that it has created and restores those that it has replaced.
func (d *configDraft) writeFiles(writeConfig func() error) (err error) {
	for _, f := range d.newFiles {
		undo, writeErr := d.writePendingFile(f)
		if writeErr != nil {
			return fmt.Errorf("cannot write %s: %w", f.name, writeErr)
		}
		defer func() {
			if err != nil {
				err = errors.Join(err, undo())
			}
		}()
	}
	if err := writeConfig(); err != nil {
		return err
	}
	if d.Sidecar {
		d.giveFilesToConfigOwner()
	} else {
		d.giveFilesToOrthanc()
	}
	return nil
}

// writePendingFile writes f, and returns a function that undoes this.
func (d *configDraft) writePendingFile(f pendingFile) (undo func() error, err error) {
	remove := func() error { return os.Remove(f.name) }
	if f.isNew {
		return remove, atomicfile.Write(f.name, f.content.Reveal(), f.mode, false)
	}
	backup, err := atomicfile.BackUp(f.name)
	if err != nil {
		return nil, err
	}
	undo = func() error {
		// If the write failed, both names are still hard links to the same file. The rename then
		// does nothing, so the backup must be removed separately.
		return errors.Join(os.Rename(backup, f.name), os.RemoveAll(backup))
	}
	if err := atomicfile.Write(f.name, f.content.Reveal(), f.mode, true); err != nil {
		return nil, errors.Join(err, undo())
	}
	d.backups = append(d.backups, backup)
	return undo, nil
}

// removeBackups removes the replaced secrets once the new ones are known to work.
func (d *configDraft) removeBackups() {
	d.backups = slices.DeleteFunc(d.backups, func(name string) bool { return os.Remove(name) == nil })
}

// writeConfig validates the configuration and writes it to the output file.
func (d *configDraft) writeConfig() error {
	answers := maps.Clone(d.answers)
	if answers["peers"] != "" && answers["gossip-key-file"] == "" {
		// The existing file already has a gossip secret. The new settings are validated without
		// that file, so they get a dummy secret, which is never written.
		answers["gossip-key"] = configfile.NewKey()
	}
	text, conf, err := d.renderAndValidate(d.method.Section(d.Server, answers))
	if err != nil {
		return err
	}
	d.conf = conf
	d.confText = text
	if d.existing == nil {
		if d.Sidecar {
			if text, err = d.newSidecarText(); err != nil {
				return err
			}
		}
		if err = d.backUpIfOtherServersAreDropped(); err == nil {
			err = atomicfile.Write(d.output, text, atomicfile.SettingsMode, d.replace)
		}
	} else {
		if text, err = d.existingTextWithServer(); err != nil {
			return fmt.Errorf("%s was not changed: %w", d.output, err)
		}
		err = atomicfile.Rewrite(d.output, text)
	}
	if err != nil {
		return fmt.Errorf("cannot write the configuration: %w", err)
	}
	d.replace = true
	if d.written, err = setup.ParseConfigFile(text); err != nil {
		return err
	}
	return d.applyOrthancSettings()
}

// newSidecarText returns the text of a new configuration file for a sidecar, and validates it.
func (d *configDraft) newSidecarText() (string, error) {
	text := string(terminal.IndentedJSON(d.newFileContent()))
	conf, problems, err := d.validateAsOutput(text)
	if len(problems) > 0 {
		return "", problems
	}
	d.conf = conf
	return text, err
}

// validateAsOutput validates text as the content of the output file. Relative names are looked up
// in the folder of that file first, because the instance will not run in this working directory.
func (d *configDraft) validateAsOutput(text string) (*config.Config, config.Errors, error) {
	return configfile.ValidateWithOptions([]config.File{{Text: []byte(text)}}, config.Options{Sidecar: d.Sidecar, Expand: true, SourcePaths: []string{d.output}, OtherWorkingDir: true})
}

// backUpIfOtherServersAreDropped keeps a copy of the output file if --force is about to drop other servers from
// it.
func (d *configDraft) backUpIfOtherServersAreDropped() error {
	old, err := configfile.Read(d.output)
	if hasOthers := err == nil && (old.ServerCount() > 1 || old.ServerCount() == 1 && !old.HasServer(d.Server)); !hasOthers {
		return nil
	}
	backup, err := atomicfile.BackUp(d.output)
	if err == nil {
		d.warn("--force has removed the other servers from " + d.output + "; the previous file is saved as " + backup + ". To add a server and keep the others, leave out --force")
	}
	return err
}

// existingTextWithServer returns the text of the existing file with the server in it.
func (d *configDraft) existingTextWithServer() (string, error) {
	if err := d.existing.CheckMethodChange(d.Server, d.provider, d.method); err != nil {
		return "", err
	}
	edited, err := d.existing.WithServer(d.Server, d.methodForUpdate(), d.answersForConfig(), d.Update)
	if err == nil {
		edited, err = edited.WithSettings(d.sidecarSettings)
	}
	if err != nil {
		return "", err
	}
	switch conf, err := d.validateEdit(edited); {
	case err != nil:
		// For a pair of alternatives, err would describe a conflict that the user's file does not have.
		return "", cmp.Or(d.existing.CheckAlternatives(d.Server, d.method, d.answers), err)
	case conf == nil:
	case slices.ContainsFunc(conf.Servers, func(s config.Server) bool { return s.Name == d.Server }):
		d.conf = conf // the test then uses the file's other settings too, such as a proxy
		d.confText = edited.Text()
	default:
		d.warnServerIsDisabled()
	}
	return edited.Text(), nil
}

func (d *configDraft) warnServerIsDisabled() {
	d.warn(fmt.Sprintf(`Orthanc will not use server %q, because "Enabled" is false in %s`, d.Server, d.output))
}

// validateEdit fails if an edit adds an error to the existing file. Errors that the file already has
// are only warnings, and the configuration is then nil. They may not occur in Orthanc, whose
// environment variables this shell lacks.
func (d *configDraft) validateEdit(edited setup.ConfigFile) (*config.Config, error) {
	_, oldProblems, oldErr := d.validateAsOutput(d.existing.Text())
	conf, problems, err := d.validateAsOutput(edited.Text())
	if err := errors.Join(oldErr, err); err != nil {
		return nil, err
	}
	for _, p := range problems {
		if !slices.ContainsFunc(oldProblems, func(old *config.Error) bool { return old.Message == p.Message && old.Server == p.Server }) {
			return nil, errors.New(p.String())
		}
		d.warn("the file has an error that init did not cause; correct it before you restart or reload: " + p.String())
		conf = nil
	}
	return conf, nil
}

func (d *configDraft) warn(text string) {
	if text != "" && !slices.Contains(d.warnings, text) {
		d.warnings = append(d.warnings, text)
	}
}

// renderAndValidate returns the text of a new configuration file and the parsed configuration. It
// validates the text as the check command does.
func (d *configDraft) renderAndValidate(section map[string]any) (string, *config.Config, error) {
	if kept, err := configfile.Read(d.output); err == nil && !d.Force && kept.AllowsInsecure() {
		if settings, ok := section["DicomWebOAuth"].(map[string]any); ok {
			settings["AllowInsecure"] = true // The new server may need it.
		}
	}
	var text strings.Builder
	if err := terminal.WriteJSON(&text, section); err != nil {
		return "", nil, err
	}
	conf, problems, err := configfile.Validate([]config.File{{Text: []byte(text.String())}}, false, "")
	if err == nil && len(problems) > 0 {
		err = d.errorsWithFlagNames(problems)
	}
	return text.String(), conf, err
}

// secretFilesCreatedByInit returns the secret files that init has created in this run or an earlier one.
func (d *configDraft) secretFilesCreatedByInit() (files []string) {
	for _, q := range d.method.Questions {
		if file := d.answers[q.Name]; q.Kind >= setup.Secret && file != "" && d.hasDefaultAnswer(q) {
			files = append(files, file)
		}
	}
	if file := d.answers["gossip-key-file"]; file != "" {
		files = append(files, file)
	}
	return append(files, d.sidecarSecretFiles()...)
}

// sharedFiles returns the absolute names of the files that the written configuration needs on every
// instance.
func (d *configDraft) sharedFiles() (files []string) {
	for _, name := range d.written.SharedFiles() {
		name = configfile.PathInFolderOf(d.output, name)
		if machine.FileExists(name) && !slices.Contains(files, name) {
			files = append(files, name)
		}
	}
	return files
}
