package report

import (
	"cmp"
	"context"
	"io"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/diagnosis"
	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/app/transfers"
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
			screen.addNotice(i.URL, "No server is configured.", "")
		}
		screen.addServerProblems(i.URL, i.Servers)
		for _, s := range i.Servers {
			state := transferState(s)
			if state == notSendingInPipe {
				state = cannotSend
			}
			if mayBeOver(s) {
				state = "last one failed"
			}
			if failure := unclearedUploadFailure(s); failure != nil {
				state = "last one failed"
				screen.addNotice(i.URL, "The last upload failed ("+s.Name+"): "+failure.Cause, failure.Advice)
			}
			grid.AddRow(state, s.Name, screen.instanceCell(i.URL), formatLocalTime(s.LastSuccess), s.URL)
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
	var todo terminal.AdviceList
	for _, i := range instances {
		if apiclient.CheckResponded(t, i.ResultHeader) && len(i.Servers) == 0 {
			t.AddRow(i.URL, "none", "", "", "", "no server is configured")
		}
		for _, s := range i.Servers {
			problem := s.Problem
			if problem == nil {
				problem = new(diagnosis.ServerProblem)
			}
			t.AddRow(i.URL, s.Name, s.URL, transferState(s), formatLocalTime(s.LastSuccess), problem.Cause)
			todo.Add(problem.Cause, AddOrthancAddress(problem.Advice, i.URL))
		}
	}
	return t.Print(todo)
}

// A terminal and the web page have one term for a server whose uploads fail. Scripts rely on the
// term in a pipe.
const (
	cannotSend       = "cannot send"
	notSendingInPipe = "not sending"
)

// transferState describes whether images are being sent to a server.
func transferState(s diagnosis.ServerStatus) string {
	switch {
	case s.Problem != nil && s.Problem.StillWorks:
		return "sending for now"
	case s.Problem != nil && s.Problem.QueriesOnly:
		return "queries fail"
	case s.Problem != nil:
		return notSendingInPipe
	case s.LastSent != "":
		return "sending"
	}
	return "nothing sent yet"
}

// unclearedUploadFailure returns the failure of the last upload to a server that has no problem. An
// archive that rejects one or two studies for their content does not count as failing yet.
func unclearedUploadFailure(s diagnosis.ServerStatus) *transfers.Failure {
	lastSentAt, _ := time.Parse(time.RFC3339Nano, s.LastSent) // It is zero if nothing was sent.
	f := s.LastFailedUpload
	if s.Problem != nil || f == nil || f.Side != problem.SideArchive || !f.Time.Truncate(time.Second).After(lastSentAt) {
		return nil
	}
	return f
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
