package report

import (
	"cmp"
	"context"
	"io"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/sanitize"
)

// ServersResult holds the status of one instance's servers.
type ServersResult struct {
	apiclient.ResultHeader
	Servers []diagnosis.ServerStatus `json:"servers"`
	Failed  bool                     `json:"-"` // for --fail
}

// Succeeded implements apiclient.Result.
func (s ServersResult) Succeeded() bool { return s.ResultHeader.Succeeded() && !s.Failed }

// FetchServers fetches the status of an instance's servers.
func FetchServers(ctx context.Context, c *apiclient.Client, url string) ServersResult {
	var data struct{ Servers []diagnosis.ServerStatus }
	header := c.Get(ctx, url, "servers", &data)
	return ServersResult{ResultHeader: header, Servers: data.Servers}
}

// showServers shows the problems, then the state of each server.
func showServers(w io.Writer, instances []ServersResult) error {
	screen := newReportScreen(w, len(instances))
	grid := &terminal.Grid{Headings: []string{"UPLOADS", "SERVER", "INSTANCE", "LAST SUCCESS", "URL"}, Optional: []string{"URL", "LAST SUCCESS"}}
	for _, i := range instances {
		if screen.checkResponded(i.ResultHeader) && len(i.Servers) == 0 {
			screen.addText(i.URL, "No server is configured.")
		}
		screen.addServerProblems(i.URL, i.Servers)
		for _, s := range i.Servers {
			if n := explainState(s); n != nil {
				screen.addNotices(i.URL, *n)
			}
			grid.AddRow(stateLabel(s.State), s.Name, screen.instanceCell(i.URL), formatLocalTime(s.LastSuccess), s.URL)
		}
	}
	screen.flushNotices()
	screen.AddGrid(grid)
	return screen.finish()
}

// PrintServers prints the servers, and why uploads to them fail.
func PrintServers(w io.Writer, instances []ServersResult) error {
	if terminal.Width(w) > 0 {
		return showServers(w, instances)
	}
	t := terminal.NewTable(w, "INSTANCE", "SERVER", "URL", "IMAGES", "LAST SUCCESS", "WHY")
	for _, i := range instances {
		if apiclient.CheckResponded(t, i.ResultHeader) && len(i.Servers) == 0 {
			t.AddRow(i.URL, "none", "", "", "", "no server is configured")
		}
		for _, s := range i.Servers {
			var why hint.Warning
			if n := explainState(s); n != nil {
				why = hint.Warning{Text: cmp.Or(n.Cause, n.Text), Remedy: n.Remedy}
			} else if p := s.Problem; p != nil {
				why = hint.Warning{Text: p.Cause, Remedy: p.Remedy}
			}
			label := stateLabel(s.State)
			if s.State == diagnosis.StateStopped {
				label = "not sending" // Scripts rely on this term.
			}
			t.AddRow(i.URL, s.Name, s.URL, label, formatLocalTime(s.LastSuccess), why.Text)
			t.AddAdvice(why.Text, why.Remedy, i.URL)
		}
	}
	return t.Print()
}

// explainState returns why a server is in its state, unless that is good news or its Problem says so.
func explainState(s diagnosis.ServerStatus) *diagnosis.Notice {
	switch {
	case s.State == diagnosis.StateLastFailed && s.LastFailedUpload != nil: // Its notice may leave the cause to another one.
		return new(diagnosis.DescribeLastFailure(&s))
	case s.Notice != nil && s.Notice.Level != diagnosis.LevelInfo:
		return s.Notice
	}
	return nil
}

const cannotSend = "cannot send"

// stateLabel names a state. One of a later release is shown as it is.
func stateLabel(state diagnosis.ServerState) string {
	return cmp.Or(map[diagnosis.ServerState]string{
		diagnosis.StateKeepsFailing: "some studies fail",
		diagnosis.StateMayBeOver:    "last one failed",
		diagnosis.StateQueriesFail:  "queries fail",
		diagnosis.StateAtRisk:       "sending for now",
		diagnosis.StateStopped:      cannotSend,
		diagnosis.StateLastFailed:   "last one failed",
		diagnosis.StateNoResponse:   "no response",
		diagnosis.StateNotShrinking: "sending",
		diagnosis.StateCatchingUp:   "sending",
		diagnosis.StateSending:      "sending",
		diagnosis.StateUnknown:      "nothing sent yet",
	}[state], string(state))
}

// formatLocalTime converts an RFC 3339 timestamp to local time. Other text is shown unchanged, and
// an empty string as "none".
func formatLocalTime(text string) string {
	at, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return sanitize.Line(cmp.Or(text, "none"))
	}
	return at.Local().Format(time.DateTime)
}
