//go:build chaos

package webui_test

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
)

// sceneBacklog is the backlog of a scene. It records the actions that the page requests, and
// removes the entries that they select.
type sceneBacklog struct {
	mu       sync.Mutex
	entries  []resend.Entry
	progress resend.Progress
	actions  []string

	changeAzure func(*resend.ServerSummary) // It adds the facts about that server that no entry shows.

	queuedFor     []string
	forwarded     []string // the studies whose upload by Forward has failed
	isSlow        bool     // a resend leaves waitingStudy in the list, as being sent
	jobsBeingRead int
	isManual      bool // the setting Resend is off
	hasProxyList  bool // the DICOMweb plugin is that of Debian 12, or this is a sidecar
	isSidecar     bool
}

func (b *sceneBacklog) Capabilities() resend.Capabilities {
	return resend.Capabilities{Known: true, IsSidecar: b.isSidecar, Automatic: !b.isManual, TracksFailedJobs: !b.hasProxyList, TracksQueuedJobs: !b.hasProxyList}
}
func (b *sceneBacklog) IsConfigured(string) bool { return true }

func (b *sceneBacklog) ServersQueuing(string) []string { return b.queuedFor }

func (b *sceneBacklog) AwaitLoaded(context.Context) {}

func (b *sceneBacklog) List(context.Context) []resend.Entry {
	b.mu.Lock()
	defer b.mu.Unlock()
	entries := slices.Clone(b.entries)
	for i, e := range entries {
		if b.isInProxyList(e) {
			entries[i].ID = e.Server + "/" + e.Study
		}
	}
	return entries
}

// isInProxyList reports whether only the command can resend an entry. Only the studies of Forward are the engine's.
func (b *sceneBacklog) isInProxyList(e resend.Entry) bool {
	return b.hasProxyList && e.State != resend.StateLost && !e.IsQueued && !slices.Contains(b.forwarded, e.Study)
}

func (b *sceneBacklog) Summary() (summary resend.Summary) {
	summary.Servers = map[string]resend.ServerSummary{}
	for _, e := range b.List(context.Background()) {
		server := summary.Servers[e.Server]
		server.IsAutomatic = !b.isManual
		countEntry(&server, e)
		countEntry(&summary.Total, e)
		summary.Servers[e.Server] = server
	}
	azure := summary.Servers["azure"]
	azure.IsAutomatic = !b.isManual
	if b.changeAzure != nil {
		b.changeAzure(&azure)
	}
	summary.Servers["azure"] = azure
	summary.JobsBeingRead = b.jobsBeingRead
	return summary
}

func countEntry(server *resend.ServerSummary, e resend.Entry) {
	counts := map[resend.State]*resend.Counts{
		resend.StateWaiting: &server.Waiting, resend.StateHeld: &server.Held, resend.StateLost: &server.Lost,
		resend.StateUnchecked: &server.Unchecked,
	}[e.State]
	counts.Studies++
	counts.Instances += len(e.Instances)
	counts.OldestAt = cmp.Or(counts.OldestAt, e.Since)
	if e.Study == "" {
		counts.UnknownStudies++
	}
	if e.State == resend.StateWaiting && !e.IsQueued {
		server.Failed.Studies++
	}
	if e.IsGap && e.State == resend.StateUnchecked {
		server.UncheckedCause = e.Cause
	} else if e.IsGap {
		server.GapCause = e.Cause
	}
}

func (b *sceneBacklog) Progress() resend.Progress {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.progress
}

func (b *sceneBacklog) setProgress(p resend.Progress) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.progress = p
}

func (b *sceneBacklog) Resend(_ context.Context, s resend.Selection) (resend.Selected, error) {
	b.setProgress(resend.Progress{Requested: 1, Confirmed: 1})
	if !b.isSlow {
		return b.apply("resend", s)
	}
	b.changeEntry(waitingStudy, func(e *resend.Entry) { e.Sending = true })
	return resend.Selected{Studies: 1, Instances: 1, Names: []resend.StudyName{{Server: s.Server, Study: waitingStudy}}}, nil
}

func (b *sceneBacklog) Drop(_ context.Context, s resend.Selection) (resend.Selected, error) {
	return b.apply("drop", s)
}

func (b *sceneBacklog) Acknowledge(_ context.Context, s resend.Selection) (resend.Selected, error) {
	return b.apply("acknowledge", s)
}

func (b *sceneBacklog) apply(action string, s resend.Selection) (resend.Selected, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	description := fmt.Sprintf("%s server=%s study=%s state=%s", action, s.Server, s.Study, s.State)
	if len(s.AlsoFor) > 0 {
		description += fmt.Sprintf(" also_for=%v", s.AlsoFor)
	}
	b.actions = append(b.actions, description)
	var names, uploading, withheld []resend.StudyName
	var leftToCommand, leftDropped int
	b.entries = slices.DeleteFunc(b.entries, func(e resend.Entry) bool {
		isCounted := s.Counted == nil || s.Counted[e.Fingerprint()]
		isOfServer := (s.Server == "" || s.Server == e.Server) && (s.State == "" || s.State == e.State) && isCounted || slices.Contains(s.AlsoFor, e.Server)
		matches := isOfServer && (s.Study == "" || s.Study == cmp.Or(e.Study, resend.Unknown)) &&
			(e.State == resend.StateLost || e.State == resend.StateUnchecked) == (action == "acknowledge")
		if matches && action == "resend" && b.isInProxyList(e) {
			leftToCommand++
			return false
		}
		if matches && action == "resend" && e.WasDropped {
			leftDropped++
			return false
		}
		if matches {
			names = append(names, resend.StudyName{Server: e.Server, Study: e.Study})
		}
		if matches && action == "drop" && s.DropOf(e.State, e.Hold).Withholds {
			withheld = append(withheld, names[len(names)-1])
		}
		if matches && e.Sending {
			uploading = append(uploading, names[len(names)-1])
		}
		return matches
	})
	if len(names) == 0 && s.Study != "" {
		return resend.Selected{}, resend.ErrNoMatch
	}
	return resend.Selected{
		Studies: len(names), Instances: len(names), Names: names, Uploading: uploading, Withheld: withheld,
		LeftToCommand: leftToCommand, LeftHeld: leftDropped, LeftDropped: leftDropped,
	}, nil
}

func (b *sceneBacklog) changeEntry(study string, change func(*resend.Entry)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change(&b.entries[slices.IndexFunc(b.entries, func(e resend.Entry) bool { return e.Study == study })])
}

func (b *sceneBacklog) add(entries ...resend.Entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.entries = append(b.entries, entries...)
}

// deliver removes a study, as its arrival at the archive does.
func (b *sceneBacklog) deliver(study string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.entries = slices.DeleteFunc(b.entries, func(e resend.Entry) bool { return e.Study == study })
}

// deliverTo is like deliver for only one of the study's archives.
func (b *sceneBacklog) deliverTo(server, study string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.entries = slices.DeleteFunc(b.entries, func(e resend.Entry) bool { return e.Server == server && e.Study == study })
}

// takeActions returns the actions since the last call.
func (b *sceneBacklog) takeActions() (actions []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	actions, b.actions = b.actions, nil
	return actions
}

const (
	waitingStudy = "27f7126f-4f66fb14-03f4081b-f9341db2-53925988"
	heldStudy    = "8a8cf898-ca27c490-d0c7058c-929d0581-2bbf104d"
	lostStudy    = "b9c08539-26f93bde-c81ab0d7-bffaf2cb-a4d0bdd0"
)

// undeliveredScene is like healthyScene, but one study is lost, one is held and one is waiting.
func undeliveredScene() *nodeScene {
	s := healthyScene()
	s.backlog.entries = []resend.Entry{
		{
			Server: "azure", Study: lostStudy, State: resend.StateLost, Instances: make([]string, 4), Since: time.Now().Add(-5 * time.Hour),
			Cause: cause.Text("the images were deleted, modified or recycled in Orthanc before the archive confirmed them"),
		},
		{
			Server: "research", Study: heldStudy, State: resend.StateHeld, Hold: resend.HoldRefused, Instances: make([]string, 12),
			Since: time.Now().Add(-2 * time.Hour), Cause: cause.Text("the archive does not support the SOP class"),
		},
		{
			Server: "azure", Study: waitingStudy, State: resend.StateWaiting, Instances: make([]string, 212), Since: time.Now().Add(-3 * time.Minute),
			NextAttemptAt: time.Now().Add(150 * time.Second), Cause: cause.Text("Entra ID: the client secret has expired"),
		},
	}
	return s
}
