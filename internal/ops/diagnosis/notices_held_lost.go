package diagnosis

import (
	"cmp"
	"fmt"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// This file describes the studies that are not sent without an operator's decision.

func (f serverFacts) describeHeld() *Notice {
	held := amountOf(f.unsent.Held)
	if held.studies == 0 {
		return nil
	}
	n := &Notice{
		Kind: NoticeHeld, ListCommand: f.listCommand(f.unsent.Held),
		Text:   fmt.Sprintf("%s for %s %s held, and will not be sent automatically.", wording.Capitalize(held.String()), f.name(), held.verb("is", "are")),
		Advice: "read the cause in the list of unsent studies, then resend or drop each study",
	}
	if cause := f.list.describeCause(f.unsent.HeldCause); cause != "" {
		n.Text += " " + asSentence(held.verb("", "the cause for the oldest: ")+cause)
		n.Cause = cause
		n.Advice = "resend or drop each study in the list of unsent studies"
	}
	n.Advice = cmp.Or(f.unsent.HeldCause.Kind.AdviceIfHeld(), n.Advice)
	if f.unsent.HeldCause.Is(cause.Dropped) {
		n.Remedy = hint.Do("decide on each study in the list of unsent studies; to undo a mistaken drop, run {command}", UndoCommand("STUDY", f.server.Name))
	}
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
		Kind: NoticeLost, ListCommand: f.listCommand(lost),
		Advice: "check whether the archive has the images; if not, and they were not withheld on purpose, send them again from their source; then acknowledge the loss in the list of unsent studies",
	}
	subject, verb := amountOf(lost).String(), amountOf(lost).verb("is", "are")
	if lost.UnknownStudies > 0 {
		subject = wording.Capitalize(DescribeStudies("", lost.Studies, lost.UnknownStudies))
		verb = "are"
	}
	if lost.UnknownStudies == lost.Studies && lost.Instances == 0 { // Images that are counted were deleted, so verify cannot see them.
		n.Steps = stepsForUnknownLoss(f.server.Name, f.unsent.Lost.OldestAt, f.list)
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
		Kind: NoticeLost,
		Text: "Some images may not have been sent to " + f.name() + ". " + asSentence(f.unsent.GapCause.Text),
	}
	n.Steps = stepsForUnknownLoss(f.server.Name, f.unsent.Lost.OldestAt, f.list)
	if fix := f.unsent.GapCause.Kind.AdviceIfFailing(); fix != "" {
		n.Advice = fix + "; then " + n.Advice
	}
	return n
}

// describeUnchecked describes the entries of the proxy's list that only a comparison with the archive can end.
func (f serverFacts) describeUnchecked() *Notice {
	unchecked := f.unsent.Unchecked
	if unchecked.Studies == 0 {
		return nil
	}
	n := &Notice{Kind: NoticeUnchecked, Text: "It is not yet known whether all images have reached " + f.name() + "."}
	if cause := f.unsent.UncheckedCause; !cause.IsZero() {
		n.Text += " " + asSentence(cause.Text)
	}
	n.Steps = stepsForUnchecked(f.server.Name, f.list)
	return n
}

// ListState is what the advice for an entry depends on, besides that entry.
type ListState struct {
	Site            resend.Capabilities
	Server          resend.ServerSummary
	IsServerRemoved bool
	HasRules        bool
	IsAnyWaiting    bool // Studies wait for this server or another.
}

func stepsForUnchecked(server string, list ListState) hint.Steps {
	if list.IsServerRemoved {
		return withAcknowledgement(hint.Steps{Remedy: hint.Do("add the server to the configuration again, and run {command}; or, if its archive needs no more studies, acknowledge the entry", hint.Command{"resend"})},
			server, resend.StateUnchecked, list)
	}
	return hint.Steps{
		Advice:   "once the archive works, run resend, which also compares Orthanc with the archive",
		Commands: []hint.Command{{"resend", hint.ServerArgument(server)}},
	}
}

// stepsForUnknownLoss deals with a lost entry whose study is unknown.
func stepsForUnknownLoss(server string, since time.Time, list ListState) hint.Steps {
	steps := hint.Steps{Advice: adviceToVerify, Commands: []hint.Command{verifyCommand(server, since)}}
	needsResend := list.IsAnyWaiting || list.Server.Unchecked.Studies > 0 && !list.IsServerRemoved
	if list.Site.UsesProxyList() && needsResend {
		steps.Advice = "first run resend; then " + steps.Advice
		steps.Commands = append([]hint.Command{{"resend"}}, steps.Commands...)
	}
	return withAcknowledgement(steps, server, resend.StateLost, list)
}

// withAcknowledgement adds the command that ends an entry without a study. At a site that resends only on request, it
// is left out while studies wait, because a reader who pastes it would erase the warning before the work is done.
func withAcknowledgement(steps hint.Steps, server string, state resend.State, list ListState) hint.Steps {
	if list.Site.UsesProxyList() && list.IsAnyWaiting {
		return steps
	}
	command := hint.Command{"unsent", "acknowledge", "--server", hint.ServerArgument(cmp.Or(server, resend.Unknown)), "--study", resend.Unknown}
	if list.Server.Unchecked.Studies > 0 {
		command = append(command, "--state", string(state))
	}
	steps.Commands = append(steps.Commands, command)
	return steps
}

// adviceOnRecycling covers the studies that have left Orthanc since an entry was listed, because verify cannot see them.
const adviceOnRecycling = "if Orthanc deletes or recycles studies, also compare the archive with your RIS"

// adviceOnSend follows every mention of send, which cannot know which studies anybody has meant to send.
const adviceOnSend = "send only the studies that belong in that archive, and none that was withheld"

const adviceToVerify = "find the studies that the archive lacks (" + adviceOnRecycling + "); " + adviceOnSend +
	", with the send command that verify prints, and first with --dry-run; then acknowledge the entry"

// VerifyMargin is how long before a failure a comparison begins. A job can send a study long after its last change, and
// the default period of verify would miss most of a weekend.
const VerifyMargin = 7 * day

const day = 24 * time.Hour

// verifyCommand returns a command that checks the studies from about VerifyMargin before a time until now.
func verifyCommand(server string, since time.Time) hint.Command {
	days := (time.Duration(ageInSeconds(since))*time.Second + VerifyMargin) / day
	return hint.Command{"verify", hint.ServerArgument(server), "--since", fmt.Sprintf("%dd", days)}
}

// dryRunCommand returns a command that lists the recent studies which an archive lacks.
func dryRunCommand(server string) hint.Command {
	return hint.Command{"send", server, "--since", "7d", "--dry-run"}
}

// describeRestart is for an Orthanc whose queued jobs no list has. The plugin cannot tell whether there were any.
func describeRestart(server string) Notice {
	return Notice{
		Kind: NoticeRestarted, Text: "A restart of Orthanc drops the queued uploads of users and scripts without listing them.",
		Advice: "after a restart, find the missing studies", Commands: []hint.Command{verifyCommand(server, time.Now())},
	}
}
