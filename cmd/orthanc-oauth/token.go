package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/app/node"
	"orthanc-oauth/internal/util/sanitize"
)

func newTokenCommand() *cobra.Command {
	var opts clientOptions
	var reveal string
	cmd := &cobra.Command{
		Use:   "token SERVER [URL...]",
		Short: "Show what the token of one server allows, and for how long",
		Long: `Token shows what is in the token that instances hold for a server: its client, its
audience, and what it allows. If the archive answers 401 or 403, compare that with what it
requires. This command requests no token; "orthanc-oauth test SERVER" does.

Instances never show the token itself, because it opens the archive. To try one with curl,
name a configuration with --reveal: this program then requests another token from the
identity provider, and shows it only at a terminal. It stays valid until it expires. Do not
use --reveal if the provider allows only one valid token per client.

SERVER is a name in Servers.`,
		Example: `  orthanc-oauth token archive
  orthanc-oauth token archive --token-file admin.token http://127.0.0.1:8044 --json
  orthanc-oauth token archive --reveal /etc/orthanc`,
		Args: requireServerArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			if reveal != "" {
				return revealToken(cmd, reveal, args)
			}
			return requestAndPrint(cmd, opts, args[1:], func(c *instanceClient, ctx context.Context, url string) tokenResult {
				return c.fetchTokenInfo(ctx, url, args[0])
			}, printTokens)
		},
	}
	opts.configureCommand(cmd, defaultTimeout, "0 if every instance holds a valid token, else 1.")
	cmd.Flags().StringVar(&reveal, "reveal", "", "show another token, obtained with this configuration, a file or a folder")
	cmd.MarkFlagsMutuallyExclusive("reveal", "json")
	return cmd
}

// tokenResult describes the token of one server on one instance.
type tokenResult struct {
	resultHeader
	Valid      bool                 `json:"valid"`
	ExpiresIn  int64                `json:"expires_in"`         // seconds
	Lifetime   int64                `json:"lifetime,omitempty"` // total lifetime in seconds
	Source     string               `json:"source,omitempty"`
	Key        string               `json:"key,omitempty"` // first 8 digits only
	Generation uint64               `json:"generation,omitempty"`
	Claims     *doctor.Claims       `json:"claims,omitempty"`  // absent if the token is not a JWT
	Trouble    *admin.ServerProblem `json:"trouble,omitempty"` // why no token can be acquired

	state string
}

func (r tokenResult) ok() bool { return r.Valid }

func (c *instanceClient) fetchTokenInfo(ctx context.Context, url, server string) tokenResult {
	all := c.fetchServers(ctx, url)
	i := slices.IndexFunc(all.Servers, func(s admin.ServerStatus) bool { return s.Name == server })
	if i < 0 {
		return tokenResult{resultHeader: resultHeader{url, cmp.Or(all.Error, "no server of this name is configured; orthanc-oauth servers lists them")}}
	}
	s := all.Servers[i]
	h := tokenResult{
		resultHeader: all.resultHeader, Valid: s.TokenValid, ExpiresIn: s.ExpiresIn, Lifetime: s.Lifetime, Source: s.Source,
		Key: s.KeyPrefix, Generation: s.Generation, Claims: s.Claims, state: tokenState(s),
	}
	if s.Problem != nil && s.Problem.Side == "token" {
		h.Trouble = s.Problem
	}
	return h
}

func printTokens(w io.Writer, instances []tokenResult) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, h := range instances {
		fmt.Fprintln(t, h.URL) // a line without a tab resets the column widths
		h.emitFields(func(name, text string) { fmt.Fprintf(t, "  %s\t%s\n", name, sanitize.Line(cmp.Or(text, "none"))) })
	}
	return t.Flush()
}

func (r tokenResult) emitFields(line func(name, text string)) {
	if r.Error != "" {
		line("error", r.Error)
		return
	}
	if r.Valid {
		r.state += " of " + (time.Duration(r.Lifetime) * time.Second).String()
	}
	line("token", r.state)
	if r.Trouble != nil {
		line("why", r.Trouble.Cause)
		line("do", r.Trouble.Advice)
	}
	if r.Lifetime == 0 {
		return
	}
	line("source", r.Source)
	line("key", fmt.Sprintf("%s, generation %d", r.Key, r.Generation))
	if r.Claims == nil {
		line("claims", "only the provider can read them: the token is not a JWT")
		return
	}
	line("issuer", r.Claims.Issuer)
	line("audience", strings.Join(r.Claims.Audience, ", "))
	line("scopes", strings.Join(r.Claims.Scopes, ", "))
	line("roles", strings.Join(r.Claims.Roles, ", "))
}

// revealToken acquires a new token with a configuration and shows it on a terminal. This discloses
// nothing new, because anyone who can read the configuration could request a token from the
// provider. A running instance never reveals its token except to the archive.
func revealToken(cmd *cobra.Command, name string, args []string) error {
	out, ok := unwrapSanitizer(cmd.OutOrStdout()).(*os.File)
	switch {
	case len(args) > 1:
		return errors.New("--reveal asks the provider and no instance: leave the URL out")
	case !ok || !term.IsTerminal(int(out.Fd())):
		return errors.New("a token is shown at a terminal only: in a file or a log it would outlast its use")
	}
	conf, problems, err := loadAndValidate(cmd, false, name)
	switch {
	case err != nil:
		return err
	case len(problems) > 0:
		return problems
	case conf.IdleReason != "":
		return errors.New("there is no server to ask for: " + conf.IdleReason)
	}
	ctx, stop := withStopSignals(cmd.Context())
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, tokenTestTimeout)
	defer cancel()
	t, err := node.AcquireToken(ctx, conf, args[0])
	switch {
	case errors.Is(err, admin.ErrUnknownServer):
		return errors.New("no server of this name is configured there")
	case err != nil:
		failure := tokenFailure(args[0], err)
		return errors.New(strings.Join(append([]string{failure.Reason}, failure.Advice...), "; "))
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "Valid for %v, for whoever has it:\n", time.Until(t.Expiry()).Round(time.Second))
	_, err = fmt.Fprintln(out, sanitize.Line(t.Reveal()))
	return err
}
