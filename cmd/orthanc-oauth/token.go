package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/report"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/cmd/orthanc-oauth/internal/wizard"
	"orthanc-oauth/internal/app/node"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/util/sanitize"
)

func newTokenCommand() *cobra.Command {
	var opts apiclient.Options
	var reveal string
	cmd := &cobra.Command{
		Use:   "token SERVER [URL...]",
		Short: "Show the permissions and expiry of an archive's token",
		Long: `Token shows the issuer, audience, scopes and roles of the token that instances have cached for
a server. If the archive responds with 401 or 403, compare them with what the archive
requires. This command does not request a token; "orthanc-oauth test SERVER" does.

Instances never reveal the token itself, because it gives access to the archive. To get a token
for a test with curl, pass a configuration to --reveal. The command then requests a separate
token from the identity provider, and shows it only at a terminal. Do not use --reveal if the
identity provider allows only one valid token per client.

SERVER is the name of a configured server, as listed by "orthanc-oauth servers".`,
		Example: `  orthanc-oauth token archive
  orthanc-oauth token archive --token-file admin.token http://127.0.0.1:8044 --json
  orthanc-oauth token archive --reveal /etc/orthanc`,
		Args: requireServerArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			if reveal != "" {
				return revealToken(cmd, reveal, args)
			}
			return apiclient.RequestAndPrint(cmd, opts, args[1:], func(ctx context.Context, c *apiclient.Client, url string) report.TokenResult {
				return report.FetchTokenInfo(ctx, c, url, args[0])
			}, report.PrintTokens)
		},
	}
	opts.ConfigureCommand(cmd, apiclient.DefaultTimeout, "0 if every instance has a valid token, otherwise 1.")
	cmd.Flags().StringVar(&reveal, "reveal", "", "request a separate token with this configuration (file or folder), and show it")
	terminal.MarkFlagsExcludeEachOther(cmd, "reveal", "json")
	return cmd
}

// revealToken acquires a new token with a configuration and shows it on a terminal. This discloses
// nothing new, because anyone who can read the configuration could request a token from the
// provider. A running instance never reveals its token except to the archive.
func revealToken(cmd *cobra.Command, name string, args []string) error {
	out, ok := terminal.UnwrapSanitizer(cmd.OutOrStdout()).(*os.File)
	switch {
	case len(args) > 1:
		return errors.New("--reveal contacts the identity provider, not an instance; remove the URL")
	case !ok || !term.IsTerminal(int(out.Fd())):
		return errors.New("--reveal shows a token only at a terminal, to keep it out of files and logs; do not redirect the output")
	}
	conf, problems, err := configfile.LoadAndValidate(cmd, false, name)
	switch {
	case err != nil:
		return err
	case len(problems) > 0:
		return problems
	case conf.IdleReason != "":
		return errors.New("the configuration has no server: " + conf.IdleReason)
	}
	ctx, stop := terminal.WithStopSignals(cmd.Context())
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, wizard.TokenTestTimeout)
	defer cancel()
	t, err := node.AcquireToken(ctx, conf, args[0])
	switch {
	case errors.Is(err, admin.ErrUnknownServer):
		return fmt.Errorf("%s has no server of this name; to list its servers, run: orthanc-oauth check --wide %s", name, terminal.ShellArg(name, "file"))
	case err != nil:
		failure := wizard.TokenFailure(args[0], err)
		return errors.New(strings.Join(append([]string{failure.Reason}, failure.Advice...), "; "))
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "Keep this token secret. It gives access to the archive for %v:\n", time.Until(t.Expiry()).Round(time.Second))
	_, err = fmt.Fprintln(out, sanitize.Line(t.Reveal()))
	return err
}
