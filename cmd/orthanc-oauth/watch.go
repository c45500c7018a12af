package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/util/sanitize"
	"orthanc-oauth/internal/util/taskgroup"
)

// watchTime is what an instance gets here: one that hangs holds up the others' news.
const watchTime = 2 * time.Second

func newWatchCommand() *cobra.Command {
	var opts askOptions
	every := 2 * time.Second
	cmd := &cobra.Command{
		Use:   "watch [URL...]",
		Short: "Watch whether images are being sent, until Ctrl-C",
		Long: `Watch shows the state of instances (plugins and sidecars) in a table that it keeps up to
date: a line for each instance, and below it what is wrong and what to do.

IMAGES says whether images are being sent: yes, at_risk (until a token ends that cannot be renewed),
partly (not to all servers), no, or unknown (nothing has been sent yet). NEXT END is when
the first of the instance's tokens ends; it is renewed before.

If standard output is not a terminal, each new table is printed below the last one; with
--json, each is an array.`,
		Example: `  orthanc-oauth watch
  orthanc-oauth watch --user admin --password-file pw http://orthanc-1:8042 http://orthanc-2:8042
  orthanc-oauth watch --token-file admin.token --every 10s http://127.0.0.1:8044`,
		RunE: func(cmd *cobra.Command, urls []string) error {
			ctx, stop := signalled(cmd.Context())
			defer stop()
			return opts.watch(ctx, cmd.OutOrStdout(), max(every, 100*time.Millisecond), urls)
		},
	}
	cmd.Flags().DurationVar(&every, "every", every, "the pause between two looks")
	return opts.command(cmd, watchTime, "0 after Ctrl-C.")
}

// watch looks until ctx ends.
func (o askOptions) watch(ctx context.Context, out io.Writer, every time.Duration, urls []string) error {
	show := func(instances []instance) error { return writeJSON(out, instances) }
	if !o.json {
		draw, leave := canvas(out)
		defer leave()
		heard := map[string]time.Time{}
		show = func(instances []instance) error { return draw(look{time.Now(), every, heard}.text(instances)) }
	}
	for {
		instances, err := askAll(ctx, o, urls, (*instanceClient).status)
		if err == nil && ctx.Err() == nil { // else the answers are those of a question that was broken off
			err = show(instances)
		}
		if err != nil || !taskgroup.Sleep(ctx, every) {
			return err
		}
	}
}

// look is one look at the fleet.
type look struct {
	at    time.Time
	every time.Duration
	heard map[string]time.Time // when each instance answered last
}

func (l look) text(instances []instance) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s, every %v; Ctrl-C ends\n\n", l.at.Format(time.DateTime), l.every)
	t := newTable(&b, "INSTANCE", "STATUS", "MEMBERS", "IMAGES", "TOKENS", "NEXT END", "LAST SUCCESS", "LAST FAILURE")
	for _, i := range instances {
		at, ever := l.heard[i.URL]
		switch {
		case i.Error == "":
			l.heard[i.URL] = l.at
			t.row(append([]string{i.URL, string(i.Status.Status), strconv.Itoa(i.Status.Members)}, l.sums(i)...)...)
		case ever:
			t.row(i.URL, "no answer since "+at.Format(time.TimeOnly))
		default:
			t.row(i.URL, "no answer")
		}
	}
	_ = t.print(nil) // to a buffer
	for _, wrong := range wrongs(instances) {
		fmt.Fprintf(&b, "\n%s:\n  %s\n", admin.Few(wrong.Names), sanitize.Line(wrong.Text))
	}
	return b.String()
}

// sums are the last five columns.
func (l look) sums(i instance) []string {
	valid, ends := 0, time.Duration(0)
	var success, failure time.Time
	for _, s := range i.Servers {
		if left := time.Duration(s.ExpiresIn) * time.Second; s.TokenValid {
			valid++
			ends = min(cmp.Or(ends, left), left)
		}
		if at, err := time.Parse(time.RFC3339Nano, s.LastSuccess); err == nil && at.After(success) {
			success = at
		}
		if s.LastFailure != nil && s.LastFailure.Time.After(failure) {
			failure = s.LastFailure.Time
		}
	}
	sends, next := "", ""
	if i.Status.Sending != nil { // else it is idle
		sends = string(i.Status.Sending.State)
	}
	if valid > 0 {
		next = "in " + ends.String()
	}
	return []string{sends, fmt.Sprintf("%d of %d", valid, len(i.Servers)), next, l.ago(success), l.ago(failure)}
}

func (l look) ago(at time.Time) string {
	if at.IsZero() {
		return "none"
	}
	past := max(0, l.at.Sub(at)) // their clock may be ahead of ours
	unit := time.Second
	if past > time.Hour {
		unit = time.Minute
	}
	return past.Truncate(unit).String() + " ago"
}

// wrongs says what is wrong, and at which instances.
func wrongs(instances []instance) (all []admin.Alike) {
	for _, i := range instances {
		text := i.Error
		switch {
		case text != "":
		case i.Status.Status == admin.Idle:
			text = strings.Join(i.Status.Reasons, "; ")
		case i.Status.Sending != nil && !slices.Contains([]admin.Sends{admin.SendsAll, admin.SendsUnknown}, i.Status.Sending.State):
			text = strings.TrimSuffix(i.Status.Sending.Text+" To do: "+i.Status.Sending.Do, " To do: ")
		}
		if text != "" {
			all = admin.Join(all, i.URL, text)
		}
	}
	return all
}

// What a terminal is told. All of them know these.
const (
	enterScreen = "\x1b[?1049h\x1b[?25l" // another screen than the shell's, without a cursor
	leaveScreen = "\x1b[?25h\x1b[?1049l"
	home        = "\x1b[H"
	restOfLine  = "\x1b[K" // is cleared
	restBelow   = "\x1b[J"
)

// canvas returns what shows one text after the other, on a terminal in the same place:
// written over the one before, as a screen that is cleared first flickers. Leave leaves
// the last one in the shell.
func canvas(out io.Writer) (show func(text string) error, leave func()) {
	terminal, ok := raw(out).(*os.File)
	if !ok || !term.IsTerminal(int(terminal.Fd())) {
		return func(text string) error {
			_, err := io.WriteString(out, text+"\n")
			return err
		}, func() {}
	}
	last := ""
	_, _ = io.WriteString(terminal, enterScreen) // the first text meets the same error
	return func(text string) error {
			last = sanitize.Lines(text)
			width, height, err := term.GetSize(int(terminal.Fd()))
			if err != nil || width <= 0 || height <= 0 {
				width, height = 80, 24
			}
			_, err = io.WriteString(terminal, frame(last, width, height))
			return err
		}, func() {
			_, _ = io.WriteString(terminal, leaveScreen+last)
		}
}

// frame fits a text into a terminal. A table's lines are cut at the edge, sentences go on
// in the next line.
func frame(text string, width, height int) string {
	width-- // where a line is full, clearing the rest of it takes its last letter
	var lines []string
	for line := range strings.Lines(text) {
		lines = append(lines, fold(strings.TrimRight(line, "\n"), width)...)
	}
	if len(lines) > height {
		lines = append(lines[:height-1], cut("... and more; make this window higher", width))
	}
	return home + strings.Join(lines, restOfLine+"\r\n") + restOfLine + restBelow
}

// fold breaks an indented line between words, and cuts every other one.
func fold(line string, width int) (lines []string) {
	const indent = "  "
	if !strings.HasPrefix(line, indent) {
		return []string{cut(line, width)}
	}
	now := ""
	for word := range strings.FieldsSeq(line) {
		if now != "" && len([]rune(indent+now+" "+word)) > width {
			lines = append(lines, cut(indent+now, width))
			now = ""
		}
		now = strings.TrimPrefix(now+" "+word, " ")
	}
	return append(lines, cut(indent+now, width))
}

func cut(line string, width int) string { return fmt.Sprintf("%.*s", width, line) }
