package wizard

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/atomicfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/setup"
	"orthanc-oauth/internal/secret"
)

// Options holds the flags of init that are not answers to a provider's questions.
type Options struct {
	Output, Server, MethodName  string
	Force, Update, DryRun, JSON bool
	SidecarOptions
	Generators
}

// Generators holds the functions that are slow by design, so that tests can replace them.
type Generators struct {
	NewKey       func() (secret.Text, error)
	HashPassword func(password string) (string, error)
}

// OrthancFolder is the configuration folder of Debian's Orthanc and of the container images.
const OrthancFolder = "/etc/orthanc"

// Run collects the answers, writes the files and tests the archive. The names in given are the
// questions that were answered by flags.
func (o Options) Run(cmd *cobra.Command, p setup.Provider, given []string) error {
	d, err := o.newDraft(cmd, p)
	if err != nil {
		return err
	}
	if d.isPartialUpdate(given) {
		return d.runPartialUpdate()
	}
	if err := d.collectAnswers(given); err != nil {
		return err
	}
	d.warnAboutAnswers()
	if d.Sidecar {
		if err := d.prepareSidecarLogins(); err != nil {
			return err
		}
	}
	if o.DryRun {
		if err := d.validateDryRun(); err != nil {
			return err
		}
		return d.newReport().printDraft(cmd, o.JSON)
	}
	if err := d.prepareFileAccess(); err != nil {
		return err
	}
	ctx, stop := terminal.WithStopSignals(cmd.Context()) // a signal must not interrupt the writing
	err = d.writeFiles(d.writeConfig)
	stopped := ctx.Err() != nil
	stop()
	if err != nil {
		return err
	}
	if !o.JSON {
		d.newReport().printWritten(cmd.OutOrStdout())
	}
	ready := false
	if !stopped {
		if ready, err = d.waitForGrant(); err != nil {
			return err
		}
	}
	r := d.newReport() // the user may have entered an expiry date meanwhile
	if ready {
		ctx, stop := terminal.WithStopSignals(cmd.Context())
		defer stop()
		if err := r.testArchive(ctx, d.conf); err != nil {
			return err
		}
	}
	if r.Failure != nil && d.answers["ca-file"] == "" {
		r.Failure.adviseCAFileFlag()
	}
	if r.Failure != nil && d.provider.Name == "keycloak" {
		r.Failure.adviseRealmURLFlag()
	}
	if r.OK {
		d.removeBackups()
	}
	r.Next = d.nextSteps(r)
	if d.Sidecar && r.Failure == nil {
		r.Sidecar = d.newSidecarReport()
	}
	return r.printFinalResult(cmd, o.JSON)
}

// newDraft returns an empty draft. It checks that the output file can be written, so that init does
// not fail after the user has answered all questions.
func (o Options) newDraft(cmd *cobra.Command, p setup.Provider) (*configDraft, error) {
	if o.Server == "" || strings.ContainsAny(o.Server, `/\`) {
		return nil, fmt.Errorf("--name %q is not valid: the name is used in URLs and file names, so use only letters, digits and -", o.Server)
	}
	if o.Sidecar && !cmd.Flag("output").Changed {
		o.Output = machine.DefaultSidecarConfig()
	}
	if machine.IsWindows && !o.Sidecar && !o.DryRun && !cmd.Flag("output").Changed {
		return nil, errors.New("the plugin runs only on Linux; to write its configuration here anyway, name a file with --output")
	}
	output, err := filepath.Abs(o.Output)
	if err != nil {
		return nil, fmt.Errorf("--output: %w", err)
	}
	folder := filepath.Dir(output)
	d := &configDraft{Options: o, cmd: cmd, provider: p, output: output, answers: setup.Answers{"folder": folder, "name": o.Server}}
	if !o.DryRun {
		if err := d.planForExistingFile(); err != nil {
			return nil, err
		}
	}
	if err := d.addSwitches(); err != nil {
		return nil, err
	}
	if d.Sidecar {
		err = d.prepareListeners()
	} else {
		err = d.rejectSidecarFlagsForPlugin()
	}
	if err != nil || o.DryRun {
		return d, err
	}
	if err := d.rejectSectionInOtherFile(); err != nil {
		return nil, err
	}
	if d.Sidecar {
		err = atomicfile.CreatePrivateFolder(folder)
	}
	if err := cmp.Or(err, atomicfile.CheckFolderWritable(folder)); errors.Is(err, os.ErrNotExist) && !d.Sidecar {
		return nil, fmt.Errorf("--output: the folder %s does not exist; install Orthanc first, choose another file with --output, or add --sidecar to set up a sidecar", folder)
	} else if err != nil {
		return nil, fmt.Errorf("--output: cannot write to the folder %s: %w; run init as %s, or choose another file with --output", folder, terminal.WithoutPeriod(err), machine.Superuser())
	}
	return d, nil
}

// addSwitches stores the flags --forward and --resend as answers.
func (d *configDraft) addSwitches() error {
	for _, name := range []string{setup.ForwardFlag, setup.ResendFlag} {
		flag := d.cmd.Flag(name)
		if !flag.Changed {
			continue
		}
		d.answers[name] = flag.Value.String()
		if d.Sidecar && d.answers[name] == "true" {
			return fmt.Errorf("--%s needs the plugin, because a sidecar sees neither Orthanc's images nor its jobs; remove the flag, and see docs/operations/forwarding-script.md", name)
		}
	}
	return nil
}

// warnAboutAnswers warns about answers that are probably wrong, and about the settings that the
// existing file will lose.
func (d *configDraft) warnAboutAnswers() {
	for _, q := range d.method.Questions {
		if q.Warn != nil {
			d.warn(q.Warn(d.answers[q.Name]))
		}
	}
	old, err := configfile.Read(d.output)
	if err != nil {
		return // There is no file, or --force replaces one that cannot be read.
	}
	d.warnAboutKeptSecret(old)
	if d.Update {
		for _, text := range old.DescribeLostSettings(d.Server, d.method, d.answers) {
			d.warn(text)
		}
	}
	if d.Force && old.Forwards(d.Server) && d.answers[setup.ForwardFlag] == "" {
		d.warn("--force removes the setting Forward, so new images are no longer sent to this archive; if you still need it, run init again and add --forward")
	}
	if d.Force && old.Resends() && d.answers[setup.ResendFlag] == "" {
		d.warn("--force removes the setting Resend; if you still need it, run init again and add --resend")
	}
}
