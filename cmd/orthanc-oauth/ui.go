package main

import (
	"fmt"
	"net/http"

	"github.com/spf13/cobra"

	"orthanc-oauth/internal/util/sanitize"
)

func newUICommand() *cobra.Command {
	var opts clientOptions
	cmd := &cobra.Command{
		Use:   "ui [URL]",
		Short: "Print the address of an instance's page",
		Long: `UI prints the address of an instance's web page. The page shows whether images are being
sent, and if not, why and what to do. An Orthanc with users asks for its usual login.

For a sidecar use --token-file. The address is then a link that works once, within a
minute, and logs the browser in for eight hours.

A URL is an Orthanc's own address, or a sidecar's AdminListen; without one,
` + defaultInstance + `.`,
		Example: `  orthanc-oauth ui
  orthanc-oauth ui --token-file admin.token http://127.0.0.1:8044`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, urls []string) error {
			instance, err := parseInstanceURL(append(urls, defaultInstance)[0])
			if err != nil {
				return err
			}
			var response struct{ Link string } // relative to the page
			if opts.tokenFile != "" {
				client, err := opts.newClient()
				if err != nil {
					return err
				}
				if err := client.requestJSON(cmd.Context(), http.MethodPost, instance+"/dicomweb-oauth/ui/link", &response); err != nil {
					return err
				}
			}
			_, err = fmt.Fprintln(cmd.OutOrStdout(), sanitize.Line(instance+"/dicomweb-oauth/ui/"+response.Link))
			return err
		},
	}
	cmd.Flags().StringVar(&opts.tokenFile, "token-file", "", "file with a sidecar's admin token")
	cmd.Flags().StringVar(&opts.caFile, "ca-file", "", "PEM file of the CA that signed the instance's certificate")
	cmd.Flags().DurationVar(&opts.timeout, "timeout", defaultTimeout, "how long the instance may take")
	return cmd
}
