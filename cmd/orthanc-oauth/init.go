package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/cmd/orthanc-oauth/internal/wizard"
	"orthanc-oauth/internal/app/setup"
	"orthanc-oauth/internal/netx/httpauth"
)

// initGenerators is a variable only so that TestMain can replace it.
var initGenerators = wizard.Generators{NewKey: setup.NewKey, HashPassword: httpauth.HashPassword}

func newInitCommand() *cobra.Command {
	opts := wizard.Options{Generators: initGenerators}
	var list strings.Builder
	var providers []*cobra.Command
	for _, p := range setup.Providers() {
		fmt.Fprintf(&list, "  %-10s%s\n", p.Name, p.Title)
		providers = append(providers, newInitProvider(p, &opts))
	}
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Add or change an archive, and test the connection",
		Long: `Init configures one DICOMweb archive and tests the connection to it. Name your identity
provider:

` + list.String() + `
At a terminal, init asks for every value that you do not pass as a flag. It writes the
configuration file and lists what to set up at the identity provider. Then it requests one
token, uses it to search the archive for a study that does not exist, and prints the result
and the next steps.

If the plugin's file is in Orthanc's default folder or next to an orthanc.json, init also
reads the other *.json files there. It tests with Orthanc's settings, such as HttpProxy, but
does not copy them.

To add another archive, run init again with a new --name. To correct an archive, run init
with its name and --update. If init has to ask for anything, it offers the present values, and
asks before it removes a setting. A script must pass all of the archive's values; init then
names each setting that it removes because its flag is missing. Comments, other servers and
settings that init has no flag for are kept, and so are Forward and Resend. --force replaces
the whole file.

With --forward, Orthanc sends every new image to this archive, and retries failed uploads.
With --resend, it only retries failed uploads, to all archives. Both need the plugin, and
Orthanc's DICOMweb plugin 1.18 or newer, as in Debian 13. With an older one, as in Debian 12
or Ubuntu 24.04, forward with the script forward.lua, and find the studies that you must send
again with the command verify. Orthanc reports the version at /plugins/dicom-web.

If --update comes with only --forward, --resend, --peers or --client-secret-expires, init
changes just those settings. It then needs no identity provider, asks nothing, and does not
test the connection.

With --peers, init also sets up token sharing between instances, and creates the gossip
secret in gossip.key if that file does not exist. Copy all files to the other instances.

With --sidecar, which is the default on Windows, init sets up a sidecar instead of the plugin.
It also creates a password for Orthanc and an admin token, or keeps those that exist. Then it
prints the entry for DicomWeb.Servers in Orthanc's configuration. The entry contains that
password, except with --json. If Orthanc runs on another machine, give this machine's name
with --listen.

The client secret is hidden while you type it, and is saved in a separate file that other
users cannot read. Without a terminal, init reads it from the first line of standard input.
It never overwrites the secret of another token endpoint or client, but creates a numbered file.
To use a secret that you have already stored, pass --client-secret-file or --client-secret-env.
If the method needs a private key and you do not name one, init generates it, and saves the
public key for the identity provider in a .jwks file.

If Orthanc's user cannot read the file in --ca-file, init copies it to Orthanc's
configuration folder.

Exit code: 0 if the archive accepted the token, if you must first register a new key at the
identity provider, or if only single settings were changed;
otherwise 1, with the reason on standard error.`,
		Example: `  # Answer questions at the terminal
  orthanc-oauth init azure

  # With flags; the secret comes from a file
  orthanc-oauth init keycloak --url https://archive.example.com/dicom-web/ \
    --realm-url https://keycloak.example.com/realms/hospital --client-id orthanc < secret

  # For several instances that share tokens
  orthanc-oauth init google --peers orthanc-1.example.com,orthanc-2.example.com

  # Add a second archive to the existing file
  orthanc-oauth init azure --name research

  # Change single settings of the existing file
  orthanc-oauth init --update --forward
  orthanc-oauth init --update --client-secret-expires 2028-03-31

  # A sidecar, for an Orthanc on this machine or on another one
  orthanc-oauth init azure --sidecar
  orthanc-oauth init azure --sidecar --listen sidecar.example.com:8043

  # Only print the file and the permissions to grant
  orthanc-oauth init aws --dry-run`,
		Args: terminal.RequireSubcommand("identity provider"),
		RunE: func(cmd *cobra.Command, _ []string) error { return opts.RunWithoutProvider(cmd) },
	}
	f := cmd.PersistentFlags()
	defaultOutput := wizard.OrthancFolder + "/dicomweb-oauth.json"
	if machine.IsWindows {
		defaultOutput = machine.DefaultSidecarConfig()
	}
	f.StringVarP(&opts.Output, "output", "o", defaultOutput, "configuration file to create or add to")
	f.StringVar(&opts.Server, "name", "archive", "name under which Orthanc lists the archive")
	f.BoolVar(&opts.Force, "force", false, "replace the whole configuration file if it exists")
	f.BoolVar(&opts.Update, "update", false, "change an archive that is already in the file, and keep the rest of the file")
	f.BoolVar(&opts.DryRun, "dry-run", false, "only print the settings and the permissions to grant; write no file and send no request")
	f.BoolVar(&opts.JSON, "json", false, "print the result as JSON")
	f.Bool(setup.ForwardFlag, false, "send every new image to this archive automatically; --forward=false turns that off")
	f.Bool(setup.ResendFlag, false, "retry failed uploads to all archives automatically; --resend=false turns that off")
	for _, q := range setup.PartialUpdate().Questions { // Each provider has its own flags of these names.
		cmd.Flags().String(q.Name, "", q.Usage())
	}
	addInitSidecarFlags(cmd, &opts.SidecarOptions)
	terminal.MarkFlagsExcludeEachOther(cmd, "force", "update")
	cmd.AddCommand(providers...)
	return cmd
}

func newInitProvider(p setup.Provider, opts *wizard.Options) *cobra.Command {
	var names, methods, questions []string
	for _, m := range p.Methods {
		names, methods = append(names, m.Name), append(methods, m.String())
	}
	cmd := &cobra.Command{
		Use:   p.Name,
		Short: p.Title,
		Long: "Authentication methods for " + p.Title + " (--with):\n\n" + strings.Join(methods, "\n") +
			"\n\nWithout --with, init uses the first method that matches your other flags.\nSee also: orthanc-oauth init --help",
		Example: "  " + p.ExampleCommand(),
		Args:    terminal.RequireArgsFromUsage,
		RunE: func(cmd *cobra.Command, _ []string) error {
			isUnset := func(question string) bool { return !cmd.Flags().Changed(question) }
			return opts.Run(cmd, p, slices.DeleteFunc(questions, isUnset))
		},
	}
	cmd.Flags().StringVar(&opts.MethodName, "with", "", "authentication method: "+strings.Join(names, ", "))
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

func addInitSidecarFlags(cmd *cobra.Command, o *wizard.SidecarOptions) {
	f := cmd.PersistentFlags()
	f.BoolVar(&o.Sidecar, "sidecar", machine.IsWindows, "set up a sidecar instead of the plugin; writes to "+machine.DefaultSidecarConfig()+" unless you give --output")
	f.StringVar(&o.Listen, "listen", "", "for a sidecar: host name or IP address, and port, at which Orthanc reaches it (default "+setup.DefaultListen+")")
	f.StringVar(&o.AdminListen, "admin-listen", "", "for a sidecar: address of its admin API (default "+setup.DefaultAdminListen+")")
	f.StringVar(&o.TLSCertFile, "tls-cert-file", "", "for a sidecar: its TLS certificate (PEM); if Orthanc is on another machine, the default is a new self-signed one")
	f.StringVar(&o.TLSKeyFile, "tls-key-file", "", "for a sidecar: private key (PEM) of the certificate in --tls-cert-file")
	terminal.MarkFlagsRequireEachOther(cmd, "tls-cert-file", "tls-key-file")
}
