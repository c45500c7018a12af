package action

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/taskgroup"
)

// progressInterval is how often the progress of a resend is fetched.
const progressInterval = 500 * time.Millisecond

// FollowResend prints each change of an instance's progress to standard error, until the resend
// has finished. It reports whether all images have arrived.
func FollowResend(cmd *cobra.Command, client *apiclient.Client, started Result, isOnlyInstance bool) (arrived bool) {
	prefix := started.URL + ": "
	if isOnlyInstance && terminal.Width(cmd.ErrOrStderr()) > 0 {
		prefix = ""
	}
	printLine := func(text string) { terminal.PrintWrapped(cmd.ErrOrStderr(), "", prefix+text) }
	listCommand := terminal.Advise(cmd.ErrOrStderr(), hint.Do("{command}", hint.Command{"unsent"}), started.URL)
	progress, lastLine := started.Progress, ""
	if progress == nil || !progress.IsRunning() && !started.hasSelected() { // Any progress belongs to an earlier resend.
		return true
	}
	for {
		if line := progress.String(); line != lastLine && line != "" {
			printLine(line)
			lastLine = line
		}
		if !progress.IsRunning() {
			break
		}
		var failure string
		if progress, failure = awaitProgress(cmd.Context(), client, started.URL, listCommand); progress == nil {
			printLine("cannot show the progress of the resend any longer: " + failure)
			return false
		}
	}
	if arrived = progress.Confirmed+progress.AlreadyPresent >= progress.Requested && progress.Error == ""; !arrived {
		printLine("some images did not arrive; run " + listCommand + " to see why")
	}
	return arrived
}

// awaitProgress waits for progressInterval and returns an instance's progress, or else the reason
// why it has none.
func awaitProgress(ctx context.Context, c *apiclient.Client, instance, listCommand string) (_ *diagnosis.ResendProgress, failure string) {
	taskgroup.Sleep(ctx, progressInterval)
	var status diagnosis.Status
	header := c.Get(ctx, instance, "status", &status)
	switch {
	case header.IsRefused():
		return nil, header.Error
	case !header.Succeeded(): // The address has just worked, so the usual hints about it would mislead.
		return nil, "Orthanc has stopped or no longer responds; once it is back, see which studies are still unsent with: " + listCommand
	case status.Backlog == nil || status.Backlog.Progress == nil:
		return nil, "Orthanc has probably restarted; to see which studies are still unsent, run: " + listCommand
	}
	return status.Backlog.Progress, ""
}
