package diagnosis

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// This file describes the studies that wait for a server.

const (
	// backlogAfter is how long a due study must have waited before the queue counts as a backlog.
	backlogAfter = time.Minute
	// trendPeriod is the time that resend.ServerSummary.IsNotShrinking covers. A busy site always has
	// some images on their way, which is no backlog unless one has waited that long.
	trendPeriod = 5 * time.Minute
)

// describeQueue describes the studies that wait although nothing is known to stop them.
func (f serverFacts) describeQueue() *Notice {
	if f.uploadsFail() {
		return nil
	}
	u, left := f.unsent, f.waiting()
	left.studies -= u.Stuck.Studies
	left.images -= u.Stuck.Instances
	if left.studies == 0 {
		return f.describeEmptyQueue()
	}
	isListOverdue := f.isOlderThanLimit(u.Waiting) && !f.isOlderThanLimit(u.Stuck)
	n := &Notice{isLate: f.isQueueOverdue() || isListOverdue, ListCommand: f.listCommand(u.Waiting)}
	haveAllFailed := u.Unlisted.Studies == 0 && u.Failed.Studies == u.Waiting.Studies && u.Sending.Studies == 0
	isOnlyNew := u.Waiting.Studies == u.Stuck.Studies && f.unlistedTime() < backlogAfter && !n.isLate
	switch {
	case !u.SilentSince.IsZero():
		n.Kind = NoticeNoResponse
		n.Text = fmt.Sprintf("An upload to %s has had no response for %s. %s waiting", f.name(), f.since(u.SilentSince), wording.Capitalize(left.are()))
		n.Remedy = hint.Do("if this happens again, ask the archive's operator; {command} says whether Orthanc needs more job workers, so that other studies can pass", hint.Command{"doctor"})
		f.addWhoResends(n, " when that upload ends or times out")
	case u.PausedJobs > 0:
		n.Kind = NoticeWaiting
		n.Text = fmt.Sprintf("%s waiting for %s. %s paused in Orthanc.", wording.Capitalize(left.are()), f.name(), wording.Count(u.PausedJobs, "of the plugin's jobs is", "of the plugin's jobs are"))
		n.Advice = "resume or cancel it on the Jobs page of Orthanc Explorer"
	case u.HasFormerQueue && u.Waiting.Studies == u.Stuck.Studies: // These studies are being listed, not sent.
		return nil
	case awaitsRequest(u) || f.isResendBroken:
		n.Kind = NoticeWaiting
		n.Text = wording.Capitalize(left.are()) + " waiting for " + f.name()
		f.addWhoResends(n, "")
	case haveAllFailed, u.Outage != nil && !u.NextAttemptAt.IsZero(): // The pause after an outage can outlast its cause.
		n.Kind = NoticeRetrying
		n.Text = fmt.Sprintf("%s for %s failed earlier, and will be sent again automatically.", wording.Capitalize(left.String()), f.name())
		if !haveAllFailed {
			n.Text = fmt.Sprintf("%s waiting for %s, and will be sent automatically.", wording.Capitalize(left.are()), f.name())
		}
		n.Text += f.describeNextAttempt()
		n.Advice = "no action is needed unless the next attempt fails too"
		n.NoAction = true
	case u.IsNotShrinking && f.waitingTime() >= trendPeriod:
		n.Kind = NoticeNotShrinking
		n.Text = fmt.Sprintf("Uploads to %s work, but are too slow: the backlog has not shrunk for %s. %s waiting",
			f.name(), wording.Seconds(int64(trendPeriod/time.Second)), wording.Capitalize(left.are()))
		n.Advice = "check the speed of the network and of the archive"
		f.addWhoResends(n, "")
	case isOnlyNew:
		n.Kind = NoticeUpToDate
		n.Text = "Forwarding " + left.String() + " to " + f.name() + "."
		n.ListCommand = nil
	default:
		n.Kind = NoticeCatchingUp
		n.Text = fmt.Sprintf("Catching up: %s left for %s. %s being sent now.", left.are(), f.name(), left.verb("It is", "They are"))
		n.Advice = "no action is needed"
		n.NoAction = true
		if n.isLate {
			n.Advice += "; the status is degraded only until the overdue studies have arrived"
		}
	}
	f.addEmptyUploads(n)
	f.addFailedRetry(n)
	if left.studies > u.Unlisted.Studies && u.Unlisted.Studies > 0 && !u.HasFormerQueue {
		verify := verifyCommand(f.server.Name, u.Unlisted.OldestAt)
		n.Mentions = append(n.Mentions, verify)
		n.Text += fmt.Sprintf(" Only %d of them can be seen in the list of unsent studies.", left.studies-u.Unlisted.Studies)
		n.Advice = strings.TrimPrefix(fmt.Sprintf("%s; to see the other %d, run %s", n.Advice, u.Unlisted.Studies, verify), "; ")
	}
	return n
}

// describeNextAttempt returns a further sentence if nothing is sent until some time, and otherwise "".
func (f serverFacts) describeNextAttempt() string {
	if f.unsent.NextAttemptAt.IsZero() {
		return ""
	}
	return " The next attempt is in " + wording.Seconds(max(1, int64(f.unsent.NextAttemptAt.Sub(f.now)/time.Second))) + "."
}

// unlistedTime returns how long the oldest due study that is not listed has waited.
func (f serverFacts) unlistedTime() time.Duration {
	if f.unsent.Unlisted.OldestAt.IsZero() {
		return 0
	}
	return f.now.Sub(f.unsent.Unlisted.OldestAt)
}

// describeEmptyQueue says that nothing waits for a server, if that is known.
func (f serverFacts) describeEmptyQueue() *Notice {
	queue := f.server.Forward
	isForwarding := queue != nil && queue.Working
	lastSentAt, err := time.Parse(time.RFC3339Nano, f.server.LastSent)
	hasSent := err == nil
	n := &Notice{Kind: NoticeUpToDate, Text: noneWaitingFor + f.name() + f.scope}
	switch hasOthers := f.unsent.Stuck.Studies+f.unsent.Held.Studies+f.unsent.Lost.Studies+f.unsent.Unchecked.Studies > 0; {
	case f.isQueueOverdue(): // The images have not even become a job.
		return &Notice{
			Kind: NoticeForwardOverdue, Advice: "check Orthanc's database and its log",
			Text: "Forwarding to " + f.name() + " is overdue by " + wording.Seconds(queue.OverdueSeconds) + ", although no upload is waiting.",
		}
	case isForwarding && queue.ArrivingStudies > 0:
		arriving := amount{studies: queue.ArrivingStudies, images: queue.ArrivingInstances, isPartial: queue.More}
		n.Text = wording.Capitalize(arriving.are()) + " arriving in Orthanc, and will then be forwarded to " + f.name()
		if f.server.Rules != nil {
			n.Text += " as far as its rules allow"
		}
	case isForwarding && queue.More:
		n.Text = "The queue for " + f.name() + " is still being read"
	case hasOthers || !f.isListComplete(): // The sentence would seem to say that everything has arrived.
		return nil
	case queue == nil && hasSent, isForwarding:
		n.NoneWaiting = true
	default:
		return nil
	}
	if hasSent {
		n.Text += "; the last upload was " + f.since(lastSentAt) + " ago"
	}
	n.Text += "."
	return n
}

// adviceOnResubmit warns against the only action that Orthanc Explorer offers for a failed job.
const adviceOnResubmit = `and not with Orthanc's "Resubmit", which skips images`

// addWhoResends ends a sentence about waiting studies. The condition says when they are sent automatically.
func (f serverFacts) addWhoResends(n *Notice, condition string) {
	n.isLate = n.isLate || awaitsRequest(f.unsent)
	switch {
	case f.site.UsesProxyList() && !f.isAutomatic():
		if f.unsent.IsAutomatic {
			n.Text += ". Forward retries only its own uploads, and not the " + wording.Studies(f.unsent.ByCommand) + " that a user or a script has sent."
		} else {
			n.Text += ". This instance cannot resend automatically."
		}
		n.Advice = strings.TrimPrefix(n.Advice+"; once the cause is fixed, resend the waiting studies with this command, "+adviceOnResubmit, "; ")
		n.Commands = []hint.Command{{"resend", f.argument()}}
	case f.isResendBroken:
		n.Text += "."
	case f.isAutomatic():
		n.Text += ", and will be sent automatically" + condition + "."
	default:
		n.Text += ". Automatic resending is off."
		n.Advice = strings.TrimPrefix(n.Advice+"; once the cause is fixed, resend the waiting studies", "; ")
		n.Commands = []hint.Command{{"resend", f.argument()}}
	}
}

// addFailedRetry names the cause once a retry has failed. The cause needs no fix if the archive was at
// fault, and has stored an upload since, or if a token was missing, and is no longer.
func (f serverFacts) addFailedRetry(n *Notice) {
	u := f.unsent
	if u.RetryCause.IsZero() {
		return
	}
	n.Text += " The last retry failed: " + strings.TrimSuffix(u.RetryCause.Text, ".") + "."
	n.Cause = u.RetryCause.Text
	lastSentAt, _ := time.Parse(time.RFC3339Nano, f.server.LastSent) // It is zero if nothing was sent.
	adviceOnTime := u.RetryCause.Kind.AdviceIfFailing()              // Smaller uploads can succeed although that cause remains.
	isOver := lastSentAt.After(u.RetriedAt) && !u.RetryCause.Is(cause.NoUpload) && adviceOnTime == ""
	hasTokenAgain := u.Outage != nil && u.Outage.Side == problem.SideToken && f.server.Problem == nil
	if !isOver && !hasTokenAgain && n.NoAction {
		n.replaceAdvice(cmp.Or(adviceOnTime, adviseOnFailedJobs(u.RetryCause)))
	}
}

const adviceOnEmptyUploads = "Orthanc keeps sending uploads without images, so look for a script that resubmits failed jobs, and remove it"

// addEmptyUploads names the likely cause if jobs keep uploading nothing. A job that a script resubmits
// each time never ends, so the engine sees no failed retry, and the job keeps its place from others.
func (f serverFacts) addEmptyUploads(n *Notice) {
	switch {
	case !f.server.Archive.GetsEmptyUploads, n.Kind == NoticeUpToDate:
	case n.NoAction:
		n.replaceAdvice(adviceOnEmptyUploads)
	default:
		n.Advice = strings.TrimSuffix(adviceOnEmptyUploads+"; "+n.Advice, "; ")
	}
}

// describeUnfinishedJobs counts the jobs of users and scripts. They are daily business, so it is no warning.
func (f serverFacts) describeUnfinishedJobs() *Notice {
	jobs := f.unsent.UnfinishedJobs
	if jobs.Total == 0 {
		return nil
	}
	n := &Notice{Kind: NoticeUnfinishedJobs, Text: DescribeJobCounts(jobs) + " for " + f.name() + "."}
	mayWait := func(names string, _ time.Time) string {
		return DescribeJobCounts(jobs) + ", so studies may be waiting for " + names + "."
	}
	switch {
	case jobs.Unidentified == jobs.Total: // All servers count the same jobs.
		n.textFor = mayWait
	case jobs.Unidentified > 0:
		n.Text = mayWait(f.name(), time.Time{})
	}
	return n
}

func (f serverFacts) describeFullList() *Notice {
	if !f.unsent.IsListFull {
		return nil
	}
	omitted := amountOf(f.unsent.Unlisted)
	omitted.isPartial = f.waiting().isPartial
	return &Notice{
		Kind: NoticeListFull,
		Text: fmt.Sprintf("The list of unsent studies is full for %s. %s not shown, but will be sent automatically too.", f.name(), wording.Capitalize(omitted.are())),
	}
}
