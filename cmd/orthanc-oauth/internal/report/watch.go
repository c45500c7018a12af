package report

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/sanitize"
	"orthanc-oauth/internal/util/taskgroup"
	"orthanc-oauth/internal/util/wording"
)

// WatchInstances polls the instances and displays their status until ctx is done.
func WatchInstances(ctx context.Context, o apiclient.Options, out io.Writer, interval time.Duration, urls []string) error {
	show := func(instances []StatusResult) error { return terminal.WriteJSON(out, instances) }
	if !o.JSON {
		draw, closeDisplay := terminal.NewLiveDisplay(out)
		defer closeDisplay()
		lastResponseAt := map[string]time.Time{}
		show = func(instances []StatusResult) error {
			if slices.ContainsFunc(instances, StatusResult.IsSidecar) {
				terminal.NoteSidecar(out)
			}
			view := watchView{out: out, now: time.Now(), interval: interval, lastResponseAt: lastResponseAt}
			if !o.Wide {
				view.width = max(terminal.Width(out)-1, 0) // The live display leaves the last column free.
			}
			return draw(view.render(instances))
		}
	}
	for {
		instances, err := apiclient.RequestAll(ctx, o, urls, FetchStatus)
		if err == nil && ctx.Err() == nil { // do not show the errors of canceled requests
			err = show(instances)
		}
		if err != nil || !taskgroup.Sleep(ctx, interval) {
			return err
		}
	}
}

// watchView renders the result of one poll of the fleet.
type watchView struct {
	out            io.Writer // It completes the commands.
	now            time.Time
	interval       time.Duration
	width          int                  // 0 selects the table for a pipe
	lastResponseAt map[string]time.Time // by instance URL; kept across polls
}

func (v watchView) render(instances []StatusResult) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s, every %v; press Ctrl-C to stop\n\n", v.now.Format(time.DateTime), v.interval)
	uploadsHeading := "IMAGES"
	if v.width > 0 {
		uploadsHeading = "UPLOADS"
	}
	t := NewInstanceTable(terminal.Screen{Writer: &b, Width: v.width}, len(instances), "STATUS", "MEMBERS", uploadsHeading, "TOKENS", "NEXT EXPIRY", "LAST SUCCESS", "LAST FAILURE")
	t.SetOptional("NEXT EXPIRY", "MEMBERS", "LAST SUCCESS")
	for _, i := range instances {
		at, hasResponded := v.lastResponseAt[i.URL]
		switch {
		case i.Error == "":
			v.lastResponseAt[i.URL] = v.now
			members := strconv.Itoa(i.Status.Members)
			if v.width > 0 {
				members = membersAtTerminal(i.Status)
			}
			t.AddRow(append([]string{i.URL, string(i.Status.Status), members}, v.summaryColumns(i)...)...)
		case hasResponded && !i.IsRefused():
			t.AddRow(i.URL, "no answer since "+at.Format(time.TimeOnly))
		default:
			t.AddRow(i.URL, i.FailureLabel())
		}
	}
	_ = t.Print() // writing to a buffer cannot fail
	problems, mentions := groupProblems(instances)
	for _, problem := range problems {
		text := terminal.Advise(v.out, hint.Remedy{Advice: problem.Text, Mentions: mentions[problem.Text]}, problem.Names...)
		fmt.Fprintf(&b, "\n%s:\n  %s\n", wording.AbbreviateNames(problem.Names), sanitize.Line(text))
	}
	return b.String()
}

// summaryColumns returns the last five columns of an instance's row.
func (v watchView) summaryColumns(i StatusResult) []string {
	valid, nextExpiry := 0, time.Duration(0)
	var success, failure time.Time
	for _, s := range i.Servers {
		if left := time.Duration(s.ExpiresIn) * time.Second; s.TokenValid {
			valid++
			nextExpiry = min(cmp.Or(nextExpiry, left), left)
		}
		if at, err := time.Parse(time.RFC3339Nano, s.LastSuccess); err == nil && at.After(success) {
			success = at
		}
		if s.LastFailure != nil && s.LastFailure.Time.After(failure) {
			failure = s.LastFailure.Time
		}
	}
	sends, next := "", ""
	if i.Status.Sending != nil { // nil if the instance is idle
		sends = sendingStateInWords(i.Status.Sending.State)
	}
	if valid > 0 {
		next = "in " + nextExpiry.String()
	}
	return []string{sends, fmt.Sprintf("%d of %d", valid, len(i.Servers)), next, v.formatAge(success), v.formatAge(failure)}
}

func (v watchView) formatAge(at time.Time) string {
	if at.IsZero() {
		return "none"
	}
	age := max(0, v.now.Sub(at)) // the instance's clock may be ahead of ours
	unit := time.Second
	if age > time.Hour {
		unit = time.Minute
	}
	return age.Truncate(unit).String() + " ago"
}

// groupProblems returns each distinct problem or notice with the instances that have it, and the commands in each text.
func groupProblems(instances []StatusResult) (all []diagnosis.NameGroup, mentions map[string][]hint.Command) {
	mentions = map[string][]hint.Command{}
	for _, i := range instances {
		add := func(text string, commands []hint.Command) {
			all = diagnosis.AddToGroup(all, i.URL, text)
			mentions[text] = commands
		}
		if i.Error != "" {
			add(i.Error, nil)
			continue
		}
		for _, reason := range unexplainedReasons(i.Status.Reasons, i.Status.Situation) {
			add(reason, i.Status.Mentions)
		}
		for _, n := range i.Status.Situation {
			add(n.String(), n.InOneLine().Mentions)
		}
	}
	return all, mentions
}
