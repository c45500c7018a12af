package main

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/util/sanitize"
	"orthanc-oauth/internal/util/wording"
	"orthanc-oauth/tokens/provider/aws"
)

// checkHelp returns the help of check. Its arguments are the parts that differ on Windows: who should
// run the command, and whose environment the instance has.
func checkHelp(whoShouldRun, environmentOwner string) string {
	return `Check validates a configuration in the same way as the plugin and "serve" do. FILE is an
orthanc.json, a file with only the orthanc-oauth settings, a folder of *.json files, or - for
standard input. Pass the same paths as you pass to Orthanc, in the same order. With --sidecar,
and always on Windows, you can leave out FILE to check the sidecar's default configuration.

Check prints errors, warnings and its verdict to standard error. With --wide, or if standard
output is a pipe or a file, it also prints the effective configuration there, with defaults
filled in and secrets hidden.

` + whoShouldRun + ` Check reads
the secret files and Orthanc's Lua scripts, and tests whether another program uses the gossip
port. If the configuration has Plugins, check warns about paths that do not exist, and if none
leads to this plugin or to the DICOMweb plugin. It does not run the scripts or load the plugins.
It sends nothing over the network, so it cannot tell whether a secret is right; use
"orthanc-oauth doctor --pre FILE" for that. It replaces ${VAR} with the value from this shell's
environment, which may differ from ` + environmentOwner + `.

If the configuration has no settings for orthanc-oauth, or sets "Enabled" to false, check
reports that the plugin stays idle, which means that it does nothing. With --sidecar, that is an error.

Exit code: 0 if there are no errors (warnings are allowed), otherwise 1.`
}

func newCheckCommand() *cobra.Command {
	var sidecar, asJSON, wide bool
	cmd := &cobra.Command{
		Use:   "check [FILE...]",
		Short: "Validate configuration files before you apply them",
		Long: checkHelp(`Run check as root or as Orthanc's user. As root, it also tests whether the user orthanc can
read the files. If not, that is an error if the installed Orthanc service runs as that user
and reads this configuration, and otherwise a warning.`, "Orthanc's"),
		Example: `  orthanc-oauth check /etc/orthanc/orthanc.json

  # All *.json files that Debian's Orthanc reads
  orthanc-oauth check /etc/orthanc

  # With the effective configuration
  orthanc-oauth check /etc/orthanc --wide

  # For a sidecar, which also needs credentials and addresses
  orthanc-oauth check --sidecar sidecar.json

  # In a pipeline
  orthanc-oauth check --json orthanc.json | jq -r '.errors[].text'`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 && !sidecar && !machine.IsWindows {
				return errors.New("the argument FILE is missing")
			}
			return nil
		},
		ValidArgsFunction: func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
			return []string{"json"}, cobra.ShellCompDirectiveFilterFileExt
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := machine.RequireDefaultSidecarConfig(args); err != nil {
				return err
			}
			if len(args) == 0 {
				args, sidecar = []string{machine.DefaultSidecarConfig()}, true
			} else if !cmd.Flag("sidecar").Changed {
				sidecar = configfile.IsSidecarConfigOnWindows(args[0])
			}
			conf, problems, err := configfile.LoadAndValidate(cmd, sidecar, args...)
			if err != nil {
				return err
			}
			if len(problems) == 0 && !sidecar {
				problems = configfile.CheckOrthancStart(conf, args)
			}
			if len(problems) == 0 && conf.IdleReason == "" && conf.Backend == config.BackendGossip {
				configfile.AddGossipWarnings(cmd.Context(), conf)
			}
			if conf.IdleByMistake {
				conf.Warnings = append(conf.Warnings, config.Warning{Message: conf.IdleReason})
			}
			if asJSON {
				err = terminal.WriteJSON(cmd.OutOrStdout(), newCheckReport(strings.Join(args, " "), conf, problems))
			} else {
				withConfiguration := wide || terminal.Width(cmd.OutOrStdout()) == 0
				err = printCheck(cmd, sanitize.Line(strings.Join(args, " ")), conf, problems, withConfiguration)
			}
			if err == nil && len(problems) > 0 {
				return terminal.ErrReported
			}
			return err
		},
	}
	cmd.Flags().BoolVar(&sidecar, "sidecar", false, "also check the settings that only a sidecar needs; FILE defaults to "+machine.DefaultSidecarConfig())
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the result as JSON, including errors and warnings")
	cmd.Flags().BoolVar(&wide, "wide", false, "at a terminal, also print the effective configuration, as in a pipe")
	return cmd
}

// checkReport is the output of check --json.
type checkReport struct {
	File          string         `json:"file"`
	OK            bool           `json:"ok"`
	Idle          string         `json:"idle,omitempty"` // why the plugin does nothing
	Errors        []checkMessage `json:"errors"`
	Warnings      []checkMessage `json:"warnings"`
	Notes         []checkMessage `json:"notes,omitempty"`         // limits of the configured services
	Configuration any            `json:"configuration,omitempty"` // absent if there are errors
}

// checkMessage is an error or a warning, both as fields and as the line that an operator reads.
type checkMessage struct {
	Code config.Code `json:"code,omitempty"`
	config.Warning
	Text string `json:"text"`
}

func newCheckReport(name string, conf *config.Config, problems config.Errors) checkReport {
	r := checkReport{
		File: name, OK: len(problems) == 0, Idle: conf.IdleReason,
		Errors: []checkMessage{}, Warnings: []checkMessage{},
	}
	if r.OK {
		r.Configuration = conf.Redacted()
	}
	for _, p := range problems {
		r.Errors = append(r.Errors, checkMessage{p.Code, p.Warning, p.String()})
	}
	for _, w := range conf.Warnings {
		r.Warnings = append(r.Warnings, checkMessage{"", w, w.String()})
	}
	for _, w := range serviceLimitNotes(conf) {
		r.Notes = append(r.Notes, checkMessage{"", w, w.String()})
	}
	return r
}

// serviceLimitNotes lists the known limits of the configured archive services.
func serviceLimitNotes(conf *config.Config) (notes []config.Warning) {
	for _, s := range conf.Servers {
		if s.IsHealthImaging() {
			for _, limit := range aws.Limits() {
				notes = append(notes, config.Warning{Path: "DicomWebOAuth.Servers", Server: s.Name, Message: limit})
			}
		}
	}
	return notes
}

func printCheck(cmd *cobra.Command, name string, conf *config.Config, problems config.Errors, withConfiguration bool) error {
	for _, w := range conf.Warnings {
		terminal.PrintWrapped(cmd.ErrOrStderr(), "warning: ", w.String())
	}
	for _, n := range serviceLimitNotes(conf) {
		terminal.PrintWrapped(cmd.ErrOrStderr(), "note: ", n.String())
	}
	if len(problems) > 0 {
		terminal.PrintErrors(cmd, problems)
		cmd.PrintErrf("%s: %s\n", name, wording.Count(len(problems), "error", "errors"))
		return nil
	}
	if withConfiguration {
		if err := terminal.WriteJSON(cmd.OutOrStdout(), conf.Redacted()); err != nil {
			return err
		}
	}
	isAtTerminal := terminal.Width(cmd.OutOrStdout()) > 0 || terminal.Width(cmd.ErrOrStderr()) > 0
	if conf.IdleByMistake && isAtTerminal {
		cmd.PrintErrf("%s: the plugin stays idle, %s\n", name, wording.Count(len(conf.Warnings), "warning", "warnings"))
		return nil
	}
	if conf.IdleReason != "" {
		cmd.PrintErrf("%s: ok, the plugin stays idle: %s\n", name, sanitize.Line(conf.IdleReason))
		return nil
	}
	cmd.PrintErrf("%s: ok, %s, %s\n", name, wording.Count(len(conf.Servers), "server", "servers"), wording.Count(len(conf.Warnings), "warning", "warnings"))
	return nil
}
