package wizard

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/atomicfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/setup"
	"orthanc-oauth/internal/util/sanitize"
)

// A partial update changes only the expiry date, the peers, Forward or Resend in an existing file.
// It asks nothing, reads no input and sends no request, so the file's secrets go nowhere new.

// partialUpdateFlags returns the names of the flags that a partial update accepts.
func partialUpdateFlags() []string {
	names := []string{setup.ForwardFlag, setup.ResendFlag}
	for _, q := range setup.PartialUpdate().Questions {
		names = append(names, q.Name)
	}
	return names
}

// RunWithoutProvider runs init without the name of a provider, which only a partial update can do.
// Without any flag for one, it shows the help.
func (o Options) RunWithoutProvider(cmd *cobra.Command) error {
	flags := partialUpdateFlags()
	i := slices.IndexFunc(flags, cmd.Flags().Changed)
	if i < 0 {
		return cmd.Help()
	}
	const example = `name the identity provider, as in "orthanc-oauth init azure"`
	if !o.Update {
		return fmt.Errorf("to change --%s in an existing configuration, add --update; to add an archive, %s", flags[i], example)
	}
	d, err := o.newDraft(cmd, setup.Provider{})
	if err != nil {
		return err
	}
	if d.changesListeners() {
		return errors.New("to change the sidecar's own settings, " + example + ", and give all of the archive's values")
	}
	return d.runPartialUpdate()
}

// isPartialUpdate reports whether the flags name only settings that a partial update can change. The
// names in given are the questions that were answered by flags.
func (d *configDraft) isPartialUpdate(given []string) bool {
	flags := partialUpdateFlags()
	hasOtherAnswer := slices.ContainsFunc(given, func(name string) bool { return !slices.Contains(flags, name) })
	if !d.Update || !slices.ContainsFunc(flags, d.cmd.Flags().Changed) || hasOtherAnswer || d.MethodName != "" || d.changesListeners() {
		return false
	}
	// At a terminal, --update also adds a server that does not exist yet, and asks for its values.
	old, err := configfile.Read(d.output)
	needsServer := d.cmd.Flags().Changed("name") || d.cmd.Flags().Changed(setup.ForwardFlag) || slices.Contains(given, "client-secret-expires")
	canUpdate := err == nil && old.ServerCount() > 0 && (old.HasServer(d.Server) || !needsServer)
	return canUpdate || terminal.InputTerminal(d.cmd) == nil
}

// changesListeners reports whether the flags change a sidecar's listeners, or turn the plugin's
// configuration into a sidecar's.
func (d *configDraft) changesListeners() bool {
	becomesSidecar := d.Sidecar && d.existing != nil && d.existing.Sidecar().UsersFile == ""
	return becomesSidecar || slices.ContainsFunc(sidecarOnlyFlags, d.cmd.Flags().Changed)
}

func (d *configDraft) runPartialUpdate() error {
	edited, err := d.preparePartialUpdate()
	if err != nil {
		return err
	}
	if d.DryRun {
		return d.printPartialUpdate(nil)
	}
	_, stop := terminal.WithStopSignals(d.cmd.Context()) // a signal must not interrupt the writing
	err = d.writeFiles(func() error { return d.writeEdit(edited) })
	stop()
	if err != nil {
		return err
	}
	return d.printPartialUpdate(d.partialUpdateSteps())
}

// preparePartialUpdate reads the flags and returns the changed file.
func (d *configDraft) preparePartialUpdate() (edited setup.ConfigFile, err error) {
	d.isPartial = true
	d.method = setup.PartialUpdate()
	old, err := configfile.Read(d.output)
	if err != nil || old.ServerCount() == 0 {
		return edited, fmt.Errorf("%s has no archive to update; name another file with --output, or run init with an identity provider and all of the archive's values", d.output)
	}
	d.existing = &old
	for _, q := range d.method.Questions {
		if flag := d.cmd.Flags().Lookup(q.Name); flag != nil && flag.Changed {
			q.Optional = false // An empty value would change nothing.
			if err := d.answers.Add(q, flag.Value.String()); err != nil {
				return edited, err
			}
		}
	}
	if !old.HasServer(d.Server) && (d.answers.ChangesServer() || d.cmd.Flag("name").Changed) {
		return edited, fmt.Errorf("%s has no server %q; choose one of these with --name: %s", d.output, d.Server, strings.Join(old.ServerNames(), ", "))
	}
	d.prepareGossipSecret()
	if edited, err = old.WithPartialUpdate(d.Server, d.answersForConfig()); err != nil {
		return edited, fmt.Errorf("%s was not changed: %w", d.output, err)
	}
	return edited, nil
}

// writeEdit validates the changed file and writes it.
func (d *configDraft) writeEdit(edited setup.ConfigFile) (err error) {
	if d.conf, err = d.validateEdit(edited); err != nil {
		return fmt.Errorf("%s was not changed: %w", d.output, err)
	}
	if d.conf != nil && (d.conf.IdleReason != "" || d.answers.ChangesServer() && slices.Contains(d.conf.Disabled, d.Server)) {
		d.warnServerIsDisabled()
	}
	if err := atomicfile.Rewrite(d.output, edited.Text()); err != nil {
		return fmt.Errorf("cannot write the configuration: %w", err)
	}
	d.written = edited
	d.confText = edited.Text()
	return d.applyOrthancSettings()
}

// partialUpdateSteps returns the steps that put a partial update to use.
func (d *configDraft) partialUpdateSteps() []setup.Step {
	switch {
	case d.conf == nil || d.conf.IdleReason != "": // The backend and its port are unknown.
		return []setup.Step{{Instruction: "deal with the warnings above. Then copy the changed files to the other instances, if there are any, check the configuration, and restart each instance"}}
	case d.Sidecar:
		return slices.Concat(d.sidecarFleetSteps(), d.sidecarStartSteps())
	}
	return slices.Concat(d.scriptSteps(), d.workerSteps(), d.pluginSteps(), d.deploymentSteps())
}

// printPartialUpdate prints what has changed, and the next steps.
func (d *configDraft) printPartialUpdate(next []setup.Step) error {
	r := d.newReport()
	r.OK = true
	r.Next = append([]setup.Step{}, next...)
	if d.JSON {
		return terminal.WriteJSON(d.cmd.OutOrStdout(), r)
	}
	out := d.cmd.OutOrStdout()
	if d.DryRun {
		terminal.PrintWrapped(out, "", "Dry run: no file was written. Without --dry-run, init changes only this in "+r.File+": "+strings.Join(d.describeChanges(), ", "))
		return nil
	}
	fmt.Fprintf(out, "Configuration: %s\n", sanitize.Line(r.File))
	for _, file := range r.Secrets {
		fmt.Fprintf(out, "Secret file:   %s\n", sanitize.Line(file))
	}
	terminal.PrintWrapped(out, "Changed:       ", strings.Join(d.describeChanges(), ", "))
	fmt.Fprintln(out, "All other settings and secrets are unchanged. The connection was not tested.")
	r.printWarnings(out)
	printSteps(out, "Next steps:", r.Next)
	return nil
}

func (d *configDraft) describeChanges() (changes []string) {
	ofServer := fmt.Sprintf(" of %q", d.Server)
	for _, change := range []struct{ setting, flag string }{
		{"Forward" + ofServer, setup.ForwardFlag}, {config.SecretExpiryKey + ofServer, "client-secret-expires"}, {"Resend", setup.ResendFlag}, {"Gossip.Peers", "peers"},
	} {
		if value := d.answers[change.flag]; value != "" {
			changes = append(changes, change.setting+" is "+value)
		}
	}
	if d.answers["peers"] != "" {
		changes = append(changes, "CacheBackend is "+config.BackendGossip)
	}
	return changes
}
