package diagnosis

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/util/hint"
)

// adviceOfStatus returns the notices of a site with their advice and commands.
func adviceOfStatus(changes ...func(*site)) string {
	return render(newSite(changes...).assess().Notices)
}

func withLost(lost resend.Counts) func(*site) { return func(s *site) { s.unsent.Lost = lost } }

func TestAdvice_RunsVerifyForAPeriodThatCoversTheEntry(t *testing.T) {
	const day = 24 * time.Hour
	for age, want := range map[time.Duration]string{
		-day:                "orthanc-oauth verify pacs --since 7d", // The entry comes from a clock that is ahead.
		time.Minute:         "orthanc-oauth verify pacs --since 7d",
		day - time.Second:   "orthanc-oauth verify pacs --since 7d",
		3*day + time.Minute: "orthanc-oauth verify pacs --since 10d",
	} {
		synctest.Test(t, func(t *testing.T) {
			since := time.Now().Add(-age)
			lost := withLost(resend.Counts{Studies: 1, UnknownStudies: 1, OldestAt: since})
			entry := UnsentStudyOf(resend.Entry{Server: "pacs", State: resend.StateLost, UnknownJobs: 1, Since: since}, ListState{})
			for place, text := range map[string]string{
				"a lost job":           adviceOfStatus(lost),
				"a gap":                adviceOfStatus(lost, func(s *site) { s.unsent.GapCause = cause.Text("the numbers repeat") }),
				"unlisted studies":     adviceOfStatus(listed(10, 5), unlisted(2, 5), func(s *site) { s.unsent.Unlisted.OldestAt = since }),
				"an entry's advice":    entry.Advice,
				"an entry's commands":  hint.Join(entry.Commands, ", "),
				"a hold at a failover": adviceFor(resend.Entry{Server: "pacs", State: resend.StateHeld, Hold: resend.HoldFailover, Since: since}).Advice,
			} {
				if !strings.Contains(text, want) || strings.Contains(text, want+" --") {
					t.Errorf("%s after %v: want %q in %q", place, age, want, text)
				}
			}
		})
	}
}

func TestAdvice_LeadsToTheSourceOfDeletedImages(t *testing.T) {
	for name, c := range map[string]struct {
		images, jobs int
		want         []string
	}{
		"deleted images":    {images: 2, want: []string{"their source"}},
		"unknown jobs":      {jobs: 1, want: []string{"orthanc-oauth verify", "the send command"}},
		"both in one entry": {images: 2, jobs: 1, want: []string{"their source", "orthanc-oauth verify", "the send command"}},
	} {
		entry := adviceFor(resend.Entry{Server: "pacs", State: resend.StateLost, Instances: make([]string, c.images), UnknownJobs: c.jobs}).Advice
		for _, text := range []string{"their source", "orthanc-oauth verify", "the send command"} {
			wantEqual(t, name+": the entry's advice has "+text, strings.Contains(entry, text), slices.Contains(c.want, text))
		}
		status := adviceOfStatus(withLost(resend.Counts{Studies: 1, UnknownStudies: 1, Instances: c.images}))
		if isDeleted := c.images > 0; !strings.Contains(status, c.want[0]) || strings.Contains(status, "[list]") != isDeleted {
			t.Errorf("%s: the status says %q", name, status)
		}
	}
}

// The entry of an unknown job does not change when Orthanc recycles that job's images later.
func TestAdvice_DoesNotRelyOnVerifyAloneForAnUnknownJob(t *testing.T) {
	for place, text := range map[string]string{
		"status": adviceOfStatus(withLost(resend.Counts{Studies: 1, UnknownStudies: 1})),
		"entry":  adviceFor(resend.Entry{State: resend.StateLost, UnknownJobs: 1}).Advice,
	} {
		if !strings.Contains(text, "your RIS") {
			t.Errorf("%s: %q", place, text)
		}
	}
}

func TestAdvice_ToSendAgainExceptsWithheldStudies(t *testing.T) {
	for place, text := range map[string]string{
		"status of a lost study":   adviceOfStatus(withLost(studiesSince(1, 0))),
		"status of a lost job":     adviceOfStatus(withLost(resend.Counts{Studies: 1, UnknownStudies: 1})),
		"entry of a lost study":    adviceFor(resend.Entry{Study: "a", State: resend.StateLost}).Advice,
		"entry of a lost job":      adviceFor(resend.Entry{State: resend.StateLost, UnknownJobs: 1}).Advice,
		"entry held at a failover": adviceFor(resend.Entry{State: resend.StateHeld, Hold: resend.HoldFailover}).Advice,
	} {
		if !strings.Contains(text, "withheld") {
			t.Errorf("%s: %q", place, text)
		}
	}
}

// A reader pastes the printed commands from the top, and acknowledging erases the only warning.
func TestAdvice_NamesResendFirstAndNoAcknowledgementWhileStudiesWait(t *testing.T) {
	unknown := resend.Counts{Studies: 1, UnknownStudies: 1}
	for _, isSidecar := range []bool{false, true} {
		list := ListState{Site: resend.Capabilities{Known: true, IsSidecar: isSidecar}, Server: resend.ServerSummary{Lost: unknown, Unchecked: unknown}}
		for _, list.IsAnyWaiting = range []bool{false, true} {
			for _, entry := range []resend.Entry{{State: resend.StateLost, UnknownJobs: 1}, {State: resend.StateUnchecked}} {
				entry.Server = "pacs"
				commands := UnsentStudyOf(entry, list).Commands
				acknowledgement := slices.IndexFunc(commands, func(command hint.Command) bool { return slices.Contains(command, "acknowledge") })
				want := -1
				if entry.State == resend.StateLost && !list.IsAnyWaiting {
					want = len(commands) - 1
				}
				if !strings.HasPrefix(commands[0].String(), "orthanc-oauth resend") || acknowledgement != want || want >= 0 && !strings.HasSuffix(commands[want].String(), "--state lost") {
					t.Errorf("the commands for %+v are %q, while studies wait: %v", entry, commands, list.IsAnyWaiting)
				}
			}
		}
	}
}
