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
		Use:     "init",
		Short:   "Add or change an archive, and test the connection",
		Long:    initHelpIntro + list.String() + initHelpDetails,
		Example: initExamples,
		Args:    terminal.RequireSubcommand("identity provider"),
		RunE:    func(cmd *cobra.Command, _ []string) error { return opts.RunWithoutProvider(cmd) },
	}
	addInitFlags(cmd, &opts)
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

func addInitFlags(cmd *cobra.Command, opts *wizard.Options) {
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
