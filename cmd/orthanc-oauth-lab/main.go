// Command orthanc-oauth-lab runs the demo, the playground and the scripted identity provider that tests
// use. It is a development tool and is not installed in hospitals.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"orthanc-oauth/cmd/orthanc-oauth-lab/internal/demo"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

func main() {
	// SIGHUP is included so that closing the terminal also cleans up.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	root := &cobra.Command{
		Use:           "orthanc-oauth-lab",
		Short:         "Run the demo, the playground, or a scripted identity provider for tests",
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.AddCommand(newDemoCommand(), newPlaygroundCommand(), newIdPCommand())
	if err := root.ExecuteContext(ctx); err != nil {
		root.PrintErrf("error: %v\n", err)
		os.Exit(1) //nolint:gocritic // the signals need no restoring any more
	}
}

func newDemoCommand() *cobra.Command {
	var opts demo.Options
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Show how a fleet of instances shares one token",
		Long: `The demo starts a fleet of instances, an archive and an identity provider on this
machine, and sends studies to the archive. It shows how many token requests the
identity provider receives when instances start, when one is killed, when the
token is renewed, and when the token is revoked. It takes about half a minute,
and then stops all its processes and deletes its temporary files.

By default, the instances are sidecars and the archive is a small built-in
DICOMweb server. This needs no packages and no root access, except that
--backend redis needs redis-server.

With --orthanc, the instances and the archive are real Orthanc servers. The demo
uses Debian's Orthanc, which "make demo" installs, or the binary named in the
environment variable ` + proctest.OrthancVar + `.

Exit code: 0 if every step had the expected result, otherwise 1.`,
		Example: `  go run ./cmd/orthanc-oauth-lab demo
  go run ./cmd/orthanc-oauth-lab demo --backend memory
  make demo BACKEND=redis
  make demo ORTHANC=trixie`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			plugin, err := filepath.Abs(opts.Plugin) // each Orthanc has a different working directory
			if err != nil {
				return err
			}
			opts.Plugin, opts.Out = plugin, cmd.OutOrStdout()
			if opts.Binary == "" && !opts.Orthanc {
				var remove func()
				if opts.Binary, remove, err = findOrBuildSidecar(cmd.Context()); err != nil {
					return err
				}
				defer remove()
			}
			return demo.Run(cmd.Context(), opts)
		},
	}
	f := cmd.Flags()
	f.StringVar(&opts.Backend, "backend", "gossip", "how the instances share tokens: gossip, redis, or memory (no sharing)")
	f.BoolVar(&opts.Orthanc, "orthanc", false, "run real Orthanc servers with the plugin instead of sidecars")
	f.StringVar(&opts.Plugin, "plugin", "build/libOrthancDicomWebOAuth.so", "path of the plugin, for --orthanc")
	f.StringVar(&opts.Binary, "binary", "", "path of the orthanc-oauth binary for the sidecars (default: use the one in this program's folder, or build it)")
	f.BoolVar(&opts.JSON, "json", false, "print one JSON object per line")
	f.BoolVar(&opts.Keep, "keep", false, "keep the temporary folder with the logs and configurations")
	return cmd
}

func newPlaygroundCommand() *cobra.Command {
	opts := demo.PlaygroundOptions{Link: "build/playground"}
	cmd := &cobra.Command{
		Use:   "playground",
		Short: "Run a fleet of three Orthancs or sidecars to try things on",
		Long: `The playground starts three Orthancs, an archive and an identity provider on
this machine, and prints commands to try. It reports every request to the
identity provider. On Ctrl-C, it stops all its processes and deletes its
temporary files. It uses neither the configuration nor the data of an installed
Orthanc. With --sidecars, it runs sidecars instead, and needs no Orthanc.

Start it with "make playground", which installs and builds what it needs.
docs/tutorial.md explains each step.`,
		Example: `  make playground
  make playground BACKEND=redis`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if opts.Plugin, err = filepath.Abs(opts.Plugin); err != nil { // Each Orthanc has a different working directory.
				return err
			}
			if opts.Binary, err = filepath.Abs(opts.Command); err != nil {
				return err
			}
			opts.Out = cmd.OutOrStdout()
			opts.IsTerminal = term.IsTerminal(int(os.Stdout.Fd()))
			return demo.RunPlayground(cmd.Context(), opts)
		},
	}
	f := cmd.Flags()
	f.StringVar(&opts.Backend, "backend", "gossip", "gossip, redis or memory")
	f.StringVar(&opts.Config, "config", "deploy/playground/orthanc.json", "the instances' configuration")
	f.BoolVar(&opts.Sidecars, "sidecars", false, "run sidecars instead of real Orthancs")
	f.StringVar(&opts.Plugin, "plugin", "build/libOrthancDicomWebOAuth.so", "path of the plugin")
	f.StringVar(&opts.Command, "binary", "build/orthanc-oauth", "path of orthanc-oauth, for commands and sidecars")
	return cmd
}

// findOrBuildSidecar returns the path of the orthanc-oauth binary in this program's folder. If
// there is none, as with "go run", it builds a temporary binary, which remove deletes.
func findOrBuildSidecar(ctx context.Context) (path string, remove func(), err error) {
	self, err := os.Executable()
	if err != nil {
		return "", nil, err
	}
	path = filepath.Join(filepath.Dir(self), "orthanc-oauth")
	if _, err := os.Stat(path); err == nil {
		return path, func() {}, nil
	}
	dir, err := os.MkdirTemp("", "orthanc-oauth-lab-")
	if err != nil {
		return "", nil, err
	}
	remove = func() { _ = os.RemoveAll(dir) } // a leftover temporary folder is harmless
	path = filepath.Join(dir, "orthanc-oauth")
	build := exec.CommandContext(ctx, "go", "build", "-o", path, "orthanc-oauth/cmd/orthanc-oauth")
	if out, err := build.CombinedOutput(); err != nil {
		remove()
		return "", nil, errors.Join(fmt.Errorf("build the sidecar: %w; or pass the path of an orthanc-oauth binary with --binary", err), errors.New(string(out)))
	}
	return path, remove, nil
}

// newIdPCommand returns the command that runs the scripted identity provider. It issues tokens to
// any client that knows its test secret.
func newIdPCommand() *cobra.Command {
	return &cobra.Command{
		Use:                "idp",
		Short:              "Run a scripted identity provider for tests",
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			return idptest.Command(cmd.Context(), args, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
}
