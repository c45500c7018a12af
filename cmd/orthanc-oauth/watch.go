package main

import (
	"time"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/report"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
)

// watchTimeout is short, because one hanging instance delays the update of all the others.
const watchTimeout = 2 * time.Second

// imagesColumnHelp explains the values of sendingStateInWords.
const imagesColumnHelp = `UPLOADS (IMAGES in a pipe) shows whether uploads work: yes, will fail soon (the token cannot be
renewed and will expire), partly (only to some servers), no, or unknown (nothing was sent yet).`

func newWatchCommand() *cobra.Command {
	var opts apiclient.Options
	interval := 2 * time.Second
	cmd := &cobra.Command{
		Use:   "watch [URL...]",
		Short: "Show a live table of whether uploads work",
		Long: `Watch shows a live table of instances (plugins and sidecars), with one row for each instance.
Below the table, it describes the situation of each archive, as status does.

` + imagesColumnHelp + `
NEXT EXPIRY is when the instance's next token expires. Tokens are renewed before that.

If standard output is not a terminal, each table is printed below the previous one. With
--json, each update is a JSON array.`,
		Example: `  orthanc-oauth watch
  orthanc-oauth watch --user admin --password-file pw http://orthanc-1:8042 http://orthanc-2:8042
  orthanc-oauth watch --token-file admin.token --every 10s http://127.0.0.1:8044`,
		RunE: func(cmd *cobra.Command, urls []string) error {
			ctx, stop := terminal.WithStopSignals(cmd.Context())
			defer stop()
			return report.WatchInstances(ctx, opts, cmd.OutOrStdout(), max(interval, 100*time.Millisecond), urls)
		},
	}
	cmd.Flags().DurationVar(&interval, "every", interval, "time between updates")
	return opts.ConfigureCommand(cmd, watchTimeout, "0 after Ctrl-C.")
}
