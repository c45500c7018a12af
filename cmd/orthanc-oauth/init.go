package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/setup"
)

// initOptions holds the flags of init that are not answers to a provider's questions.
type initOptions struct {
	output, server, methodName string
	force, dryRun, json        bool
}

// orthancFolder is the configuration folder of Debian's Orthanc and of the container images.
const orthancFolder = "/etc/orthanc"

func newInitCommand() *cobra.Command {
	var opts initOptions
	var list strings.Builder
	var providers []*cobra.Command
	for _, p := range setup.Providers() {
		fmt.Fprintf(&list, "  %-10s%s\n", p.Name, p.Title)
		providers = append(providers, newInitProvider(p, &opts))
	}
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Create a first configuration, and test it",
		Long: `Init creates the configuration for one DICOMweb server and tests it with the archive.
Name the kind of identity provider:

` + list.String() + `
At a terminal it asks for everything that the flags do not set. It writes a separate
file for Orthanc, lists the permissions to grant at the provider, checks the file,
obtains one token, and uses it to search the archive for a study that does not exist.
Then it prints the result and what is left to do. In a printed command, replace words in
capitals, such as CLIENT-ID, with your own values.

With --peers, it also sets up the sharing of tokens, by the gossip secret in gossip.key,
which it creates if there is none. The other instances get a copy of all files.

The client secret is not shown as you type it, and goes to a separate file with mode
0600 in the same folder. Without a terminal, the secret is read from the first line of
standard input. To use an existing secret, set --client-secret-file or
--client-secret-env. If a private key is needed and you name none, init creates one. Its
public half, for the provider, goes to a file that ends in .jwks.

Init replaces an existing file only with --force, except for the empty example of the
Debian package. Orthanc accepts the section in one file only: for a second server, copy
what --dry-run prints under Servers into the first file.

Exit code: 0 if the archive answered, or if you must first register a new key with the
provider; 1 if something failed, and standard error says what.`,
		Example: `  # Asks for everything
  orthanc-oauth init azure

  # With flags; the secret comes from a file
  orthanc-oauth init keycloak --url https://archive.example.com/dicom-web/ \
    --realm-url https://keycloak.example.com/realms/hospital --client-id orthanc < secret

  # For several instances that share tokens
  orthanc-oauth init google --peers orthanc-1.example.com,orthanc-2.example.com

  # Only print the file and the permissions to grant
  orthanc-oauth init aws --dry-run`,
		Args: cobra.NoArgs, // otherwise a misspelled provider would succeed
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	f := cmd.PersistentFlags()
	f.StringVarP(&opts.output, "output", "o", filepath.Join(orthancFolder, "dicomweb-oauth.json"), "file to write")
	f.StringVar(&opts.server, "name", "archive", "name of the server in Orthanc")
	f.BoolVar(&opts.force, "force", false, "replace an existing file")
	f.BoolVar(&opts.dryRun, "dry-run", false, "print the file and the permissions to grant; write and send nothing")
	f.BoolVar(&opts.json, "json", false, "print one JSON object")
	cmd.AddCommand(providers...)
	return cmd
}

func newInitProvider(p setup.Provider, opts *initOptions) *cobra.Command {
	var names, methods, questions []string
	for _, m := range p.Methods {
		names, methods = append(names, m.Name), append(methods, m.String())
	}
	cmd := &cobra.Command{
		Use:   p.Name,
		Short: p.Title,
		Long: "Ways to authenticate with " + p.Title + " (--with):\n\n" + strings.Join(methods, "\n") +
			"\n\nWithout --with, the other flags decide; the default is the first way. See also: orthanc-oauth init --help",
		Example: "  " + p.ExampleCommand(),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			isUnset := func(question string) bool { return !cmd.Flags().Changed(question) }
			return opts.run(cmd, p, slices.DeleteFunc(questions, isUnset))
		},
	}
	cmd.Flags().StringVar(&opts.methodName, "with", "", "way to authenticate: "+strings.Join(names, ", "))
	for _, m := range p.Methods {
		for _, q := range m.Questions {
			if cmd.Flags().Lookup(q.Name) == nil { // several methods can have the same question
				cmd.Flags().String(q.Name, "", q.Usage())
				questions = append(questions, q.Name)
			}
		}
	}
	return cmd
}

// run collects the answers, writes the files and tests the archive. The names in given are the
// questions that were answered by flags.
func (o initOptions) run(cmd *cobra.Command, p setup.Provider, given []string) error {
	d, err := o.newDraft(cmd, p)
	if err != nil {
		return err
	}
	if err := d.collectAnswers(given); err != nil {
		return err
	}
	r := d.newReport()
	if o.dryRun {
		if err := d.validateDryRun(); err != nil {
			return err
		}
		return r.printDraft(cmd, o.json)
	}
	ctx, stop := withStopSignals(cmd.Context()) // a signal must not interrupt the writing
	conf, err := d.writeFiles()
	stopped := ctx.Err() != nil
	stop()
	if err != nil {
		return err
	}
	r.addNextSteps(conf)
	if !o.json {
		r.printWritten(cmd.OutOrStdout())
	}
	if !stopped && d.waitForGrant() {
		ctx, stop := withStopSignals(cmd.Context())
		defer stop()
		if err := r.testArchive(ctx, conf); err != nil {
			return err
		}
	}
	return r.finish(cmd, o.json)
}

// newDraft returns an empty draft. It fails before any question is asked if the output file could
// not be written.
func (o initOptions) newDraft(cmd *cobra.Command, p setup.Provider) (*configDraft, error) {
	if o.server == "" || strings.ContainsAny(o.server, `/\`) {
		return nil, fmt.Errorf("--name %q: it becomes part of addresses and of file names; use letters, digits and -", o.server)
	}
	output, err := filepath.Abs(o.output)
	if err != nil {
		return nil, fmt.Errorf("--output: %w", err)
	}
	_, statErr := os.Lstat(output)
	isPlaceholder := statErr == nil && config.SetsNothing(output) // such as the example from the package
	if statErr == nil && !isPlaceholder && !o.force && !o.dryRun {
		return nil, fmt.Errorf("--output: %s already exists; name another file, or replace it with --force", output)
	}
	folder := filepath.Dir(output)
	if err := unix.Access(folder, unix.W_OK); err != nil && !o.dryRun {
		return nil, fmt.Errorf("--output: nothing can be written in %s: %w; run this as a user who may, or name a file elsewhere", folder, err)
	}
	return &configDraft{
		initOptions: o, cmd: cmd, provider: p, output: output, replace: o.force || isPlaceholder,
		answers: setup.Answers{"folder": folder, "name": o.server},
	}, nil
}
