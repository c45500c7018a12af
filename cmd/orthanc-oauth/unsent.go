package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/report"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/ops/admin"
)

func newUnsentCommand() *cobra.Command {
	var opts apiclient.Options
	var filter admin.UnsentSelection
	var withDetails bool
	cmd := opts.ConfigureCommand(&cobra.Command{
		Use:   "unsent [URL...]",
		Short: "List studies that have not arrived; resend, drop or withhold single ones",
		Long: `Unsent lists the studies that Orthanc was asked to send and that the archive has not
confirmed, oldest first.

STATE is one of:
  waiting    The next resend sends the study. With Forward or "Resend": true, that is automatic.
  held       The study is not resent automatically, for example because the archive rejected it
             or the job was cancelled. Decide whether to resend or drop it.
  unchecked  A sidecar, or a DICOMweb plugin before 1.18, has not seen all of a failed job.
             The next resend compares Orthanc with the archive, and ends the entry.
  lost       The images can no longer be sent, usually because they were deleted or modified.
             The entry stays until you acknowledge it.

STUDY is Orthanc's ID of the study. IMAGES (INSTANCES in a pipe) counts its images that have not
arrived, and AGE is the time since the first failure, or since the study was due if it has only
waited for its archive. With --details, the command also reads each
study's accession number and date from Orthanc, with your credentials.

The output also names the label that these studies have in Orthanc Explorer 2.

An empty list means that no failed job is known. It does not cover a study that never got a job.
To compare Orthanc with the archive, run orthanc-oauth verify SERVER.

` + apiclient.OrthancHelp,
		Example: `  orthanc-oauth unsent
  orthanc-oauth unsent --details
  orthanc-oauth unsent --server archive --state held --json
  orthanc-oauth unsent resend --server archive --state held
  orthanc-oauth unsent drop --server archive --study ` + exampleStudy + `
  orthanc-oauth unsent acknowledge --all`,
		Args: func(_ *cobra.Command, urls []string) error {
			return cmp.Or(rejectServerNames(urls), checkState(filter.State))
		},
		RunE: func(cmd *cobra.Command, urls []string) error {
			fetch := func(ctx context.Context, c *apiclient.Client, instance string) report.UnsentResult {
				result := report.FetchUnsent(ctx, c, instance, filter, withDetails)
				if len(urls) > 1 && result.Error == "" {
					result.Self = report.Identify(ctx, c, instance)
				}
				return result
			}
			return apiclient.RequestAndPrint(cmd, opts, urls, fetch, func(w io.Writer, results []report.UnsentResult) error {
				return report.PrintUnsent(w, results, withDetails)
			})
		},
	}, apiclient.DefaultTimeout, "0 if every instance responds, even if studies are unsent, otherwise 1.\nWith --details, it is also 1 if the details cannot be read.")
	opts.AddOrthancAddressFlag(cmd)
	cmd.Flags().BoolVar(&withDetails, "details", false, "also show the accession number and the date of each study")
	cmd.Flags().StringVar(&filter.Server, "server", "", "list only the studies for this server")
	cmd.Flags().StringVar((*string)(&filter.State), "state", "", "list only the studies in this state: waiting, held, unchecked or lost")
	cmd.AddCommand(newUnsentResendCommand(), newUnsentDropCommand(), newUnsentAcknowledgeCommand())
	return cmd
}

const exampleStudy = "27f7126f-4f66fb14-03f4081b-f9341db2-53925988"

// rejectServerNames fails if an argument is a plain name instead of an address. "orthanc-oauth
// resend" takes a server's name as its argument, so operators try the same here.
func rejectServerNames(urls []string) error {
	for _, arg := range urls {
		if !strings.Contains(arg, ":") && net.ParseIP(arg) == nil && !netutil.IsLoopback(arg) {
			return fmt.Errorf("%q is not the address of an instance; to resend or drop a study, use --study; to select an archive, use --server %s; for an Orthanc with this host name, write http://%s:8042", arg, terminal.ShellArg(arg, "name"), terminal.ShellArg(arg, "host"))
		}
	}
	return nil
}

func checkState(state resend.State) error {
	if !slices.Contains([]resend.State{"", resend.StateWaiting, resend.StateHeld, resend.StateUnchecked, resend.StateLost}, state) {
		return errors.New("--state must be waiting, held, unchecked or lost")
	}
	return nil
}
