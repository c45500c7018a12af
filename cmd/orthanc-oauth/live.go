package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/spf13/cobra"
)

func newLiveCommand() *cobra.Command {
	var opts clientOptions
	cmd := &cobra.Command{
		Use:   "live [URL...]",
		Short: "Check that instances are running, for the liveness probe of a container",
		Long: `Live succeeds while the process works, even if the identity provider, Redis or the other
instances are down. Use it for probes that restart a container, and never "status": a
restart does not repair a provider, and it loses the tokens that the instance holds.

An Orthanc with users needs --user and --password-file; a sidecar needs no credentials.
If Orthanc refuses them, it counts as running: after a change of the password, the probe
has the new one before Orthanc restarts.

Exit code: 0 if every instance answers, else 1.`,
		Example: `  orthanc-oauth live
  orthanc-oauth live --user probe --password-file /run/oauth/probe.password
  orthanc-oauth live http://127.0.0.1:8044`,
		RunE: func(cmd *cobra.Command, urls []string) error {
			errs, err := requestAll(cmd.Context(), opts, urls, (*instanceClient).checkLive)
			if err != nil {
				return err
			}
			return errors.Join(errs...)
		},
	}
	opts.addConnectionFlags(cmd)
	return cmd
}

func (c *instanceClient) checkLive(ctx context.Context, url string) error {
	var response struct{ Status string }
	err := c.requestJSON(ctx, http.MethodGet, url+"/dicomweb-oauth/live", &response)
	if _, refused := errors.AsType[authError](err); refused {
		return nil
	}
	if err == nil && response.Status == "" {
		err = errors.New("the answer is not that of an orthanc-oauth")
	}
	if err != nil {
		return fmt.Errorf("%s: %w", url, err)
	}
	return nil
}
