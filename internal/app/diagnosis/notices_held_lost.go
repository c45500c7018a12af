package diagnosis

import (
	"cmp"
	"fmt"
	"time"

	"orthanc-oauth/internal/app/resend"
	"orthanc-oauth/internal/util/sanitize"
)

// This file describes the studies that are not sent without an operator's decision.

func (f serverFacts) describeHeld() *Notice {
	held := amountOf(f.unsent.Held)
	if held.studies == 0 {
		return nil
	}
	n := &Notice{
		Kind: NoticeHeld, Level: LevelWarning, Degrades: true, ListCommand: f.listCommand(f.unsent.Held),
		Text:   fmt.Sprintf("%s for %s %s held, and will not be sent automatically.", held, f.name(), held.verb("is", "are")),
		Advice: "read the cause in the list of unsent studies, then resend or drop each study",
	}
	if cause := f.unsent.HeldCause.Text; cause != "" {
		n.Text += " " + asSentence(held.verb("", "the cause for the oldest: ")+cause)
		n.Cause = cause
		n.Advice = "resend or drop each study in the list of unsent studies"
	}
	n.Advice = cmp.Or(f.unsent.HeldCause.Kind.AdviceIfHeld(), n.Advice)
	return n
}

func (f serverFacts) describeLost() *Notice {
	lost := f.unsent.Lost
	if !f.unsent.GapCause.IsZero() { // The gap has its own notice.
		lost.Studies--
		lost.UnknownStudies--
	}
	if lost.Studies == 0 {
		return nil
	}
	n := &Notice{
		Kind: NoticeLost, Level: LevelError, Degrades: true, ListCommand: f.listCommand(lost),
		Advice: "check whether the archive has the images; if not, and they were not withheld on purpose, send them again from their source; then acknowledge the loss in the list of unsent studies",
	}
	subject, verb := amountOf(lost).String(), amountOf(lost).verb("is", "are")
	if lost.UnknownStudies > 0 {
		subject = Capitalize(DescribeStudies("", lost.Studies, lost.UnknownStudies))
		verb = "are"
	}
	if lost.UnknownStudies == lost.Studies && lost.Instances == 0 { // Images that are counted were deleted, so verify cannot see them.
		f.adviseToVerify(n)
		n.ListCommand = ""
	}
	n.Text = fmt.Sprintf("%s for %s %s lost, and can no longer be resent.", subject, f.name(), verb)
	if lost.UnknownStudies == lost.Studies && f.server.Name == "" { // A restart leaves such entries, and the images are still in Orthanc.
		n.Text = "Some interrupted uploads may not have been sent."
	}
	return n
}

func (f serverFacts) describeGap() *Notice {
	if f.unsent.GapCause.IsZero() {
		return nil
	}
	n := &Notice{
		Kind: NoticeLost, Level: LevelError, Degrades: true,
		Text: "Some images may not have been sent to " + f.name() + ". " + asSentence(f.unsent.GapCause.Text),
	}
	f.adviseToVerify(n)
	if fix := f.unsent.GapCause.Kind.AdviceIfFailing(); fix != "" {
		n.Advice = fix + "; then " + n.Advice
	}
	return n
}

// adviseToVerify sets the advice for lost entries whose study is unknown.
func (f serverFacts) adviseToVerify(n *Notice) {
	since := f.unsent.Lost.OldestAt
	n.Advice = adviceToVerify
	n.Commands = verifyCommands(f.server.Name, since, f.site.IsSidecar)
	if f.site.IsSidecar {
		n.Advice = "run " + verifyCommand(f.server.Name, since) + placeOfVerify(true) + " to " + n.Advice
	}
	if f.site.UsesProxyList() && f.hasWaitingStudies() {
		n.Advice = "first resend the waiting studies; then " + n.Advice
	}
}

// placeOfVerify says where to run verify, which needs the address of Orthanc.
func placeOfVerify(isSidecar bool) string {
	if isSidecar {
		return " on Orthanc's machine"
	}
	return ""
}

// adviceOnRecycling covers the studies that have left Orthanc since an entry was listed, because verify cannot see them.
const adviceOnRecycling = "if Orthanc deletes or recycles studies, also compare the archive with your RIS"

const adviceToVerify = "find the studies that the archive lacks (" + adviceOnRecycling +
	"), run the send command that verify prints unless they were withheld on purpose, and then acknowledge the entry"

// verifyCommands returns the commands that deal with a lost entry whose study is unknown. Reports add the instance's
// address to each of them, so for a sidecar only the advice names verify.
func verifyCommands(server string, since time.Time, isSidecar bool) []string {
	acknowledge := "orthanc-oauth unsent acknowledge --server " + sanitize.ShellArgOrPlaceholder(cmp.Or(server, resend.Unknown), "SERVER") + " --study " + resend.Unknown
	if isSidecar {
		return []string{acknowledge}
	}
	return []string{verifyCommand(server, since), acknowledge}
}

// verifyCommand returns a command that checks the studies from about a week before a time until now. A job can send a
// study long after its last change, and the default period of verify would miss most of a weekend.
func verifyCommand(server string, since time.Time) string {
	const secondsPerDay, daysBefore = 24 * 3600, 7
	return fmt.Sprintf("orthanc-oauth verify %s --since %dd", ServerArgument(server), ageInSeconds(since)/secondsPerDay+daysBefore)
}

// describeRestart is for an Orthanc whose queued jobs no list has. The plugin cannot tell whether there were any.
func describeRestart(server string) Notice {
	return Notice{
		Kind: NoticeRestarted, Level: LevelOK, Text: "A restart of Orthanc drops its queued uploads without listing them.",
		Advice: "after a restart, find the missing studies", Commands: []string{verifyCommand(server, time.Now())},
	}
}
