package main

import (
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/sidecar"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
)

// These parts of the help are the same on all systems.
const (
	serveIntroduction = `Serve runs a sidecar: an instance of the fleet outside Orthanc. The sidecar is a DICOMweb
proxy at http://LISTEN/{server}/ that adds the token to each request. Its admin API has a
second address, AdminListen. You must set credentials for both: UsersFile for the proxy (see
"orthanc-oauth hash-password NAME") and AdminTokenFile for the admin API.
The default FILE is the one that "orthanc-oauth init --sidecar" writes.

Clients must address the sidecar by IP address, as localhost, or by a host name from Listen,
AdminListen, Hosts or the certificate in ListenTLS. Other host names get HTTP status 421.`

	serveReloadHelp = `If the new configuration has an error or needs a restart, the old one stays in use, and the
log and "orthanc-oauth status" say why. Changes to secret files, CA files, certificates,
UsersFile and AdminTokenFile also apply without a restart. Relative file names are looked up
in the working directory first, then in the folder of FILE.

The list of unsent studies is kept in the folder that the environment variable STATE_DIRECTORY
names. The default is next to FILE, with the ending .state instead of .json. If that folder
cannot be created, one below the user's configuration folder is used.`
)

func newServeCommand() *cobra.Command {
	var logFormat string
	cmd := &cobra.Command{
		Use:   "serve [FILE]",
		Short: "Run as a sidecar, for an Orthanc that cannot load the plugin",
		Long: serveIntroduction + `

Changes to FILE apply within 5 seconds, or immediately after SIGHUP or "orthanc-oauth reload".
` + serveReloadHelp + `

On SIGINT or SIGTERM, the sidecar stops accepting transfers and waits up to StopTimeoutSeconds
for running ones. A second signal cancels them. An idle sidecar stops within 3 seconds. Under
systemd, orthanc-oauth.socket keeps the port open, so new transfers wait while the service restarts.

The sidecar logs to standard error. On Linux, it writes no core dump, and only root can read
its memory. To run it in the background on Windows, see "orthanc-oauth service".`,
		Example: `  orthanc-oauth check --sidecar sidecar.json
  orthanc-oauth serve sidecar.json
  curl -u orthanc:PASSWORD 'http://127.0.0.1:8043/azure/studies?limit=1'`,
		Args: terminal.AcceptOptionalFile,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := machine.RequireDefaultSidecarConfig(args); err != nil {
				return err
			}
			signal.Ignore(syscall.SIGPIPE) // otherwise logging kills the process once the log's reader has exited
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			hangups := make(chan os.Signal, 1)
			signal.Notify(hangups, syscall.SIGHUP) // register early, or a SIGHUP during startup kills the process
			defer signal.Stop(hangups)
			file := &sidecar.ConfigFile{Path: sidecarConfigFromArgs(args), Hangups: hangups}
			return sidecar.Serve(ctx, file, terminal.UnwrapSanitizer(cmd.ErrOrStderr()), logFormat, func() {})
		},
	}
	cmd.Flags().StringVar(&logFormat, "log-format", "text", "format of the log: text or json")
	return cmd
}

// sidecarConfigFromArgs returns the configuration that the arguments name, or the default one.
func sidecarConfigFromArgs(args []string) string {
	if len(args) == 0 {
		return machine.DefaultSidecarConfig()
	}
	return args[0]
}
