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

// This file describes a server whose requests fail.

// describeHostProblem says that the program around the instance cannot send to any server.
func (f serverFacts) describeHostProblem() *Notice {
	host := f.server.HostProblem
	if host.Text == "" {
		return nil
	}
	return &Notice{
		Kind: NoticeCannotSend, Remedy: host.Remedy, Cause: host.Text, Reasons: []string{host.Text + "; " + host.Advice}, isAboutHost: true, subject: SubjectHost,
		textFor: func(string, time.Time) string { return "Cannot send images. " + asSentence(host.Text) },
	}
}

func (f serverFacts) describeUnusable() *Notice {
	if f.server.Unusable == nil {
		return nil
	}
	cause := f.server.Unusable.Error()
	return &Notice{
		Kind: NoticeUnusable, Cause: cause, Reasons: []string{"server " + f.server.Name + ": " + cause}, isAboutHost: true,
		textFor: func(names string, _ time.Time) string { return "Cannot send to " + names + ". " + asSentence(cause) },
	}
}

// describeProblem says why requests fail. If uploads do, it also says what becomes of the studies.
func (f serverFacts) describeProblem() *Notice {
	p := f.server.Problem
	if p == nil || f.onlyStuckStudiesFail() {
		return nil
	}
	n := &Notice{Kind: NoticeCannotSend, Cause: p.Cause, Remedy: p.Remedy, Detail: p.Detail, Reasons: []string{p.Reason(f.server.Name)}}
	n.isServersProblem = true
	n.lacksToken = p.Side == problem.SideToken && !p.StillWorks
	headline := "Cannot send to %s. "
	switch {
	case p.StillWorks:
		n.Kind = NoticeTokenAtRisk
		headline = "Uploads to %s will fail in " + wording.Seconds(f.server.ExpiresIn) + ". "
	case p.QueriesOnly:
		n.Kind = NoticeQueriesFail
		headline = "Queries to %s fail. "
	}
	n.at = f.failingSince()
	describe := func(names string, since time.Time) string {
		text := fmt.Sprintf(headline, names) + asSentence(p.Cause)
		if since.IsZero() {
			return text
		}
		return text + " Requests have failed since " + formatMinute(since) + "."
	}
	switch {
	case p.MayBeOver:
		f.describeLastRequest(n)
	case f.uploadsFail() && f.hasWaitingStudies():
		n.Text = describe(f.name(), n.at) + " " + wording.Capitalize(f.waiting().are()) + " waiting"
		f.addWhoResends(n, " when uploads work again")
		n.Text += f.describeSilence()
		n.ListCommand = f.listCommand(f.unsent.Waiting)
		n.isLate = n.isLate || f.isQueueOverdue() || f.isOlderThanLimit(f.unsent.Waiting)
	default:
		n.textFor = describe
	}
	return n
}

// failingSince returns when the server's problem began, or the zero time if that is unknown. The engine
// also knows the time before a restart, and that of uploads without a token.
func (f serverFacts) failingSince() time.Time {
	if outage := f.unsent.Outage; outage != nil && !outage.Since.IsZero() && f.uploadsFail() && f.hasWaitingStudies() {
		return outage.Since
	}
	since, _ := time.Parse(time.RFC3339, f.server.Problem.Since)
	return since
}

// describeLastRequest words the notice of a problem that may be over.
func (f serverFacts) describeLastRequest(n *Notice) {
	p := f.server.Problem
	if n.Kind == NoticeCannotSend {
		n.Kind = NoticeMayBeOver
	}
	n.at = f.server.LastFailureAt
	n.textFor = func(names string, at time.Time) string {
		return fmt.Sprintf("The last request to %s failed %s ago. %s No study is waiting%s.", names, f.since(at), asSentence(p.Cause), f.scope)
	}
	check := "to check whether the problem is over, run a test"
	if f.needsUpload() {
		check = "to check the token and the connection now, run a test"
	}
	n.Advice = strings.TrimPrefix(p.Advice+"; "+check, "; ")
	n.Commands = []hint.Command{{"test", f.argument()}}
}

// describeSilence returns a further sentence if an upload hangs, and otherwise "".
func (f serverFacts) describeSilence() string {
	if f.unsent.SilentSince.IsZero() {
		return ""
	}
	return " The current upload has had no response for " + f.since(f.unsent.SilentSince) + "."
}

// describeStuck describes the studies that fail again although the archive stores others.
func (f serverFacts) describeStuck() *Notice {
	stuck := amountOf(f.unsent.Stuck)
	if stuck.studies == 0 || f.cannotSend() {
		return nil
	}
	n := &Notice{
		Kind: NoticeKeepsFailing, ListCommand: f.listCommand(f.unsent.Stuck),
		// If no other upload has been tried since, the archive may be down as well.
		isLate: f.isOlderThanLimit(f.unsent.Stuck) || f.onlyStuckStudiesFail(),
		Cause:  f.unsent.StuckCause.Text,
		Text: fmt.Sprintf("%s for %s %s failing, although other studies have arrived. %s %s still waiting",
			stuck, f.name(), stuck.verb("keeps", "keep"), asSentence(f.unsent.StuckCause.Text), stuck.verb("It is", "They are")),
		Advice: cmp.Or(f.unsent.StuckCause.Kind.AdviceIfFailing(),
			adviseOnFailedJobs(f.unsent.StuckCause)+", or drop each study that the archive does not need"),
	}
	if f.server.Archive.GetsEmptyUploads {
		n.Advice = adviceOnEmptyUploads
	}
	f.addWhoResends(n, " once the cause is fixed")
	return n
}

// adviseOnFailedJobs says where to find out more about a cause.
func adviseOnFailedJobs(reason cause.Cause) string {
	if reason.Is(cause.NoUpload) {
		return "read the job's error in Orthanc's log, and check that Orthanc can read the files in its storage"
	}
	return "find out from the archive's log or its operator why the uploads fail"
}
