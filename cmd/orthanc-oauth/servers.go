package main

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/report"
	"orthanc-oauth/internal/ops/diagnosis"
)

func newServersCommand() *cobra.Command {
	var fail bool
	cmd := apiclient.NewReportCommand(&cobra.Command{
		Use:   "servers [URL...]",
		Short: "List the archives, and whether uploads to them work",
		Long: `Servers lists the DICOMweb servers that instances (plugins and sidecars) are configured for.
If uploads to a server fail, it shows why and what to do.

UPLOADS is "sending", "cannot send", "sending for now" (the token cannot be renewed, so uploads
will fail when it expires), "last one failed" (the next may work), "some studies fail", "no response"
(an upload hangs), "queries fail" (no upload has failed so far) or "nothing sent yet". In a pipe, the
column is IMAGES, and "cannot send" is "not sending". LAST SUCCESS is the time of the last
successful transfer, including queries.`,
		Example: `  orthanc-oauth servers
  orthanc-oauth servers --user admin --password-file pw http://orthanc-1:8042 http://orthanc-2:8042
  orthanc-oauth servers --fail --token-file admin.token http://127.0.0.1:8044`,
	}, apiclient.DefaultTimeout, `0 if every instance responds, otherwise 1. With --fail, also 1 if uploads or queries fail, but not for single studies or a disconnect.`,
		func(ctx context.Context, c *apiclient.Client, url string) report.ServersResult {
			s := report.FetchServers(ctx, c, url)
			s.Failed = fail && slices.ContainsFunc(s.Servers, func(s diagnosis.ServerStatus) bool { return s.State.FailsRequests() })
			return s
		}, report.PrintServers)
	cmd.Flags().BoolVar(&fail, "fail", false, "exit with code 1 if uploads to any server fail")
	return cmd
}
