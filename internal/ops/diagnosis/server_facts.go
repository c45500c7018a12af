package diagnosis

import (
	"cmp"
	"strings"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// serverFacts is all that is known about one server.
type serverFacts struct {
	server *ServerStatus
	unsent resend.ServerSummary
	now    time.Time

	site           resend.Capabilities
	isResendBroken bool
	isReadingJobs  bool
	list           ListState
	scope          string // See Fleet.scope.
}

// amount counts studies and their images.
type amount struct {
	studies, images int
	isPartial       bool // There may be more.
}

func amountOf(c resend.Counts) amount {
	return amount{studies: c.Studies, images: c.Instances, isPartial: c.IsPartial}
}

// String formats an amount, as in "2 studies (6 images)".
func (a amount) String() string {
	text := wording.Studies(a.studies) + " (" + wording.Count(a.images, "image", "images") + ")"
	if a.isPartial {
		return "at least " + text
	}
	return text
}

// verb returns the form of a verb that agrees with the number of studies.
func (a amount) verb(singular, plural string) string {
	if a.studies == 1 {
		return singular
	}
	return plural
}

func (a amount) are() string { return a.String() + " " + a.verb("is", "are") }

// describeServer decides the situation of a server. It depends only on the facts.
func describeServer(f serverFacts) (notices []Notice) {
	for _, describe := range []func() *Notice{
		f.describeHostProblem, f.describeUnusable, f.describeForwardProblem, f.describeProblem, f.describeStuck, f.describeQueue,
		f.describeFormerQueue, f.describeUnfinishedJobs, f.describeFullList,
		f.describeHeld, f.describeUnchecked, f.describeLost, f.describeGap, f.describeDeleted,
		f.describeOldScript, f.describeUnmatched,
	} {
		n := describe()
		if n == nil {
			continue
		}
		n.Servers = []string{f.server.Name}
		if n.textFor != nil {
			n.Text = n.textFor(f.name(), n.at)
		}
		notices = append(notices, *n)
	}
	return notices
}

func (f serverFacts) name() string { return cmp.Or(f.server.Name, "an unknown server") }

// argument returns the server's name for a command that an operator copies.
func (f serverFacts) argument() string {
	return hint.ServerArgument(cmp.Or(f.server.Name, resend.Unknown))
}

// listCommand returns the command that names the listed studies, or nil if there are none.
func (f serverFacts) listCommand(listed resend.Counts) hint.Command {
	if listed.Studies == 0 {
		return nil
	}
	return hint.Command{"unsent", "--details", "--server", f.argument()}
}

func (f serverFacts) isAutomatic() bool { return f.unsent.IsAutomatic && f.unsent.ByCommand == 0 }

// waiting counts the due studies, whether they are listed or not.
func (f serverFacts) waiting() amount {
	return amount{
		studies:   f.unsent.Waiting.Studies + f.unsent.Unlisted.Studies,
		images:    f.unsent.Waiting.Instances + f.unsent.Unlisted.Instances,
		isPartial: f.unsent.Waiting.IsPartial || f.unsent.HasFormerQueue || f.server.Forward != nil && f.server.Forward.More,
	}
}

func (f serverFacts) hasWaitingStudies() bool { return f.waiting().studies > 0 }

// waitingTime returns how long the oldest due study has waited.
func (f serverFacts) waitingTime() (longest time.Duration) {
	for _, counts := range []resend.Counts{f.unsent.Waiting, f.unsent.Unlisted} {
		if !counts.OldestAt.IsZero() {
			longest = max(longest, f.now.Sub(counts.OldestAt))
		}
	}
	return longest
}

func (f serverFacts) isQueueOverdue() bool {
	queue := f.server.Forward
	return queue != nil && queue.Working && queue.isOverdue()
}

func (f serverFacts) isOlderThanLimit(c resend.Counts) bool {
	return c.Studies > 0 && f.now.Sub(c.OldestAt) > OverdueAfter
}

func (f serverFacts) since(t time.Time) string {
	return wording.Seconds(max(0, int64(f.now.Sub(t)/time.Second)))
}

func (f serverFacts) uploadsFail() bool {
	p := f.server.Problem
	return p != nil && !p.StillWorks && !p.QueriesOnly
}

// onlyStuckStudiesFail reports whether the archive seems to fail only because all recent uploads were
// those of studies that always fail.
func (f serverFacts) onlyStuckStudiesFail() bool {
	stuck := f.unsent.Stuck.Studies
	return f.uploadsFail() && f.server.Problem.Side == problem.SideArchive && stuck > 0 && stuck == f.waiting().studies
}

func (f serverFacts) cannotSend() bool { return f.uploadsFail() && !f.onlyStuckStudiesFail() }

// formatMinute names the time zone, because the reader may be in another one than the instance.
func formatMinute(t time.Time) string { return t.Local().Format("2006-01-02 15:04 MST") }

func asSentence(text string) string { return wording.Capitalize(strings.TrimSuffix(text, ".")) + "." }
