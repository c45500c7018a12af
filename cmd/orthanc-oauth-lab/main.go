// Command orthanc-oauth-lab runs the demo and the scripted identity provider that tests use. It is
// a development tool and is not installed in hospitals.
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
		Short:         "A fleet to watch, and an identity provider that does as it is told",
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.AddCommand(newDemoCommand(), newIdPCommand())
	if err := root.ExecuteContext(ctx); err != nil {
		root.PrintErrf("error: %v\n", err)
		os.Exit(1) //nolint:gocritic // the signals need no restoring any more
	}
}

func newDemoCommand() *cobra.Command {
	var opts demo.Options
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Watch a fleet share one token: nothing to install, nothing left behind",
		Long: `Demo starts a fleet on loopback in a temporary folder, sends studies through it,
and shows the identity provider's own count of token requests: while instances
join, while the leader is killed, while the token is renewed, and after the
remote has revoked it. Every step is checked; the exit code is 0 only if
everything shown was true. It takes about half a minute.

Without --orthanc the instances are sidecars and the remote is a small DICOMweb
server inside of this program: no package and no root are needed, except that
--backend redis wants a redis-server to start. With --orthanc they are real
Orthancs of Debian's packages, which "make demo" installs, or the one that the
variable ` + proctest.OrthancVar + ` names.`,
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
	f.StringVar(&opts.Backend, "backend", "gossip", "gossip, redis or memory")
	f.BoolVar(&opts.Orthanc, "orthanc", false, "use real Orthancs")
	f.StringVar(&opts.Plugin, "plugin", "build/libOrthancDicomWebOAuth.so", "the plugin, with --orthanc")
	f.StringVar(&opts.Binary, "binary", "", "the orthanc-oauth to run as sidecars (default: the one beside this program, or one built now)")
	f.BoolVar(&opts.JSON, "json", false, "print one JSON object a line")
	f.BoolVar(&opts.Keep, "keep", false, "leave the folder with logs and configurations behind")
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
		return "", nil, errors.Join(fmt.Errorf("build the sidecar: %w; name one with --binary", err), errors.New(string(out)))
	}
	return path, remove, nil
}

// newIdPCommand returns the command that runs the scripted identity provider. It issues tokens to
// any client that knows its test secret.
func newIdPCommand() *cobra.Command {
	return &cobra.Command{
		Use:                "idp",
		Short:              "Run the scripted identity provider of the tests",
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			return idptest.Command(cmd.Context(), args, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
}
