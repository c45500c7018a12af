package main

import (
	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/action"
	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
)

func newClearCommand() *cobra.Command {
	return apiclient.NewReportCommand(&cobra.Command{
		Use:   "clear [URL...]",
		Short: "Discard the cached tokens of all archives",
		Long: `Clear deletes the cached tokens of all servers, including on the instances that share them.
The next transfer to each server requests a new token. After replacing a secret, check it with
"orthanc-oauth test SERVER" first, because the token of the old secret is deleted too.

The output names the members and the addresses in Gossip.Peers that have not confirmed the delete.
The instance completes the delete when it reaches them, unless it restarts or gets a new client
secret before then.`,
		Example: `  orthanc-oauth clear
  orthanc-oauth clear --user admin --password-file pw http://orthanc-1:8042`,
	}, apiclient.DefaultTimeout, "0 if every instance succeeds, otherwise 1.", action.Post("cache/clear"), action.Print)
}
