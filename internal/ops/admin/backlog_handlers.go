package admin

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/delivery/proxylist"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

const (
	defaultUnsentPage = 500
	// MaxUnsentPage is what a caller asks for if it wants all entries, because each page costs a sort of the whole list.
	MaxUnsentPage = 20_000
	// maxPageText ends a page with long causes early, so that it stays below the plugin's limit of 16 MiB.
	maxPageText = 6 << 20
)

// serveUnsent lists one page of the unsent studies.
func (a *adminHandler) serveUnsent(w http.ResponseWriter, r *http.Request) {
	filter, offset, limit, ok := parseUnsentQuery(r.URL.RawQuery)
	if !ok {
		a.respondWithProblem(w, "", problem.CallerError(http.StatusBadRequest, problem.CodeRequest, "the query string is malformed",
			"use GET "+routePrefix+"unsent?server=NAME&study=ID&state=STATE&offset=N&limit=N, where STATE is waiting, held, unchecked or lost; all parameters are optional"))
		return
	}
	backlog := a.cfg.Backlog
	all := backlog.List(r.Context())
	if !a.isKnownToBacklog(filter.Server) {
		a.respondWithResult(w, nil, ErrUnknownServer)
		return
	}
	server := filter.Server
	if a.selectsUnknownServer(server) {
		server = ""
	}
	entries := a.matchEntries(all, filter)
	assessment := a.assess(r.Context())
	list := UnsentList{Studies: []diagnosis.UnsentStudy{}, Total: len(entries), Backlog: diagnosis.StatusOfBacklog(backlog, assessment.Backlog)}
	list.Situation = slices.DeleteFunc(assessment.Notices, func(n diagnosis.Notice) bool {
		return filter.Server != "" && !n.IsAboutPeers() && !slices.Contains(n.Servers, server)
	})
	if r.URL.Query().Has("snapshot") {
		list.Snapshot = a.takeSnapshot(entries, all, filter.Study)
	}
	entries = entries[min(offset, len(entries)):]
	var text int
	for _, e := range entries[:min(limit, len(entries))] {
		study := diagnosis.UnsentStudyOf(e, assessment.ListStateOf(e.Server))
		list.Studies = append(list.Studies, study)
		if text += len(study.Server) + len(study.Cause) + len(study.Advice); text > maxPageText {
			break
		}
	}
	list.Limitations = resend.LimitationsOf(backlog.Capabilities())
	list.Forward = map[string]*diagnosis.ForwardStatus{}
	for _, s := range assessment.Servers {
		list.Servers = append(list.Servers, s.Name)
		if s.Forward != nil && (filter.Server == "" || filter.Server == s.Name) {
			list.Forward[s.Name] = s.Forward
		}
	}
	a.respondOK(w, list)
}

func parseUnsentQuery(rawQuery string) (filter resend.Selection, offset, limit int, ok bool) {
	query, queryErr := url.ParseQuery(rawQuery)
	filter = resend.Selection{Server: query.Get("server"), Study: query.Get("study"), State: resend.State(query.Get("state"))}
	offset, offsetErr := strconv.Atoi(cmp.Or(query.Get("offset"), "0"))
	limit, limitErr := strconv.Atoi(cmp.Or(query.Get("limit"), strconv.Itoa(defaultUnsentPage)))
	ok = errors.Join(queryErr, offsetErr, limitErr) == nil && offset >= 0 && limit >= 0 && len(query["server"]) <= 1 && isStateOrEmpty(filter.State)
	return filter, offset, min(limit, MaxUnsentPage), ok
}

func isStateOrEmpty(state resend.State) bool {
	return slices.Contains([]resend.State{"", resend.StateWaiting, resend.StateHeld, resend.StateUnchecked, resend.StateLost}, state)
}

// isKnownToBacklog reports whether a name is empty, is configured, or belongs to a removed or
// unknown server that still has unsent studies.
func (a *adminHandler) isKnownToBacklog(server string) bool {
	if server == "" || a.cfg.Backlog.IsConfigured(server) {
		return true
	}
	_, hasStudies := a.cfg.Backlog.Summary().Servers[server]
	return hasStudies || a.selectsUnknownServer(server)
}

// selectsUnknownServer reports whether a name stands for entries without a server; see resend.Unknown.
func (a *adminHandler) selectsUnknownServer(name string) bool {
	if name != resend.Unknown || a.cfg.Backlog.IsConfigured(name) {
		return false
	}
	servers := a.cfg.Backlog.Summary().Servers
	_, isRealName := servers[name]
	_, hasEntries := servers[""]
	return hasEntries && !isRealName
}

// backlogAction performs an action on the selected studies.
type backlogAction func(context.Context, resend.Selection) (UnsentResult, error)

// backlogActionHandler returns the handler for an action whose selection is in the request body.
// The body is the only part of a POST that Orthanc passes on unchanged.
func (a *adminHandler) backlogActionHandler(action backlogAction) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		selection, err := readSelection(r, a.cfg.Backlog.Capabilities().IsSidecar)
		isUnknown := func(server string) bool { return !a.isKnownToBacklog(server) }
		if err == nil && (isUnknown(selection.Server) || slices.ContainsFunc(selection.AlsoFor, isUnknown)) {
			err = ErrUnknownServer
		}
		if err != nil {
			a.respondWithResult(w, nil, err)
			return
		}
		r.SetPathValue("server", selection.Server) // for the security log
		result, err := action(r.Context(), selection)
		result.noteUncounted(a.findUncounted(r.Context(), selection))
		var noMatchAdvice hint.Remedy
		switch {
		case !errors.Is(err, resend.ErrNoMatch):
		case result.LeftUncounted > 0:
			noMatchAdvice.Advice = "nothing was done, because the entry has changed since the question; look at the unsent studies again"
		default:
			noMatchAdvice = a.adviseOnNoMatch(r, selection)
		}
		explained := explainBacklogError(err, noMatchAdvice)
		if p, _ := errors.AsType[*problem.Problem](explained); errors.Is(err, resend.ErrNoMatch) && path.Base(r.URL.Path) == "drop" && IsOrthancID(selection.Study) {
			withhold := withholdCommand(resend.StudyName{Study: selection.Study})
			explained = p.WithRemedy(hint.Do(p.Remedy().Advice+"; to keep the study from every server, run {command}", append([]hint.Command{withhold}, p.Remedy().Mentions...)...))
		}
		a.respondWithResult(w, result, explained)
	}
}

// readSelection rejects unknown fields, empty values and an empty selection. Ignoring a misspelled
// field or a script's unset variable would select more studies than the caller meant.
func readSelection(r *http.Request, isSidecar bool) (resend.Selection, error) {
	content, _ := io.ReadAll(r.Body) // checkBody has copied it into memory.
	var fields map[string]any
	var body struct {
		SidecarDrop
		AlsoFor  []string `json:"also_for"`
		Snapshot []byte   `json:"snapshot"`
	}
	strict := json.NewDecoder(bytes.NewReader(content))
	strict.DisallowUnknownFields()
	isDrop := path.Base(r.URL.Path) == "drop"
	isSidecarDrop := isDrop && isSidecar
	var message string
	switch {
	case json.Unmarshal(content, &fields) != nil || strict.Decode(&body) != nil:
		message = "the request body is not a valid selection of studies"
	case slices.ContainsFunc(slices.Collect(maps.Values(fields)), func(value any) bool { return value == nil || value == "" }), slices.Contains(body.AlsoFor, ""):
		message = "a field of the selection is empty"
	case body.UnsentSelection == UnsentSelection{}:
		message = "the request selects no studies"
	case !isStateOrEmpty(body.State):
		message = `"state" must be waiting, held, unchecked or lost`
	case len(body.Snapshot)%fingerprintSize != 0:
		message = `"snapshot" is not the ID of a snapshot`
	case len(body.AlsoFor) > 0 && (body.Study == "" || !isDrop):
		message = `"also_for" is allowed only in a drop that has "study"`
	case body.Recorded != nil && !isSidecarDrop, body.Force && !isDrop:
		message = `"recorded" and "force" are only for a drop at a sidecar`
	case body.IsWithheld && (!isDrop || body.Study == "" || body.State != ""):
		message = `"withheld" is allowed only in a drop that has "study" and no "state"`
	case isSidecarDrop && body.Recorded == nil && !body.Force && !body.IsWithheld:
		return resend.Selection{}, problem.CallerError(http.StatusConflict, problem.CodeRequest,
			"nothing was dropped, because a sidecar cannot record a drop in Orthanc, so send and forward.lua could still deliver the studies",
			"run {command}, with a program that is not older than this instance", hint.Command{"unsent", "drop", "--study", "STUDY"})
	default:
		return resend.Selection{
			Server: body.Server, Study: body.Study, State: body.State, AlsoFor: body.AlsoFor,
			Recorded: body.Recorded, Counted: parseSnapshotID(body.Snapshot), IsWithheld: body.IsWithheld,
		}, nil
	}
	return resend.Selection{}, problem.CallerError(http.StatusBadRequest, problem.CodeRequest, message,
		`send a JSON object with one or more of "server", "study" and "state", or {"all": true}`)
}

// serveResend serves the routes that resend everything, or the server or job in their path. If a
// host passes a query string on, it narrows the selection too: ignoring it would send more than was
// asked for.
func (a *adminHandler) serveResend(w http.ResponseWriter, r *http.Request) {
	argument := func(name string) string { return cmp.Or(r.PathValue(name), r.URL.Query().Get(name)) }
	selection := resend.Selection{Server: argument("server"), Job: argument("job")}
	if selection.Server != "" && !a.cfg.Backlog.IsConfigured(selection.Server) {
		a.respondWithResult(w, nil, ErrUnknownServer)
		return
	}
	result, err := a.resendStudies(r.Context(), selection)
	if errors.Is(err, resend.ErrNoMatch) {
		err = fmt.Errorf("no job with this id is waiting to be resent: %w", err)
	}
	a.respondWithResult(w, ResendResult{result, result.Studies},
		explainBacklogError(err, hint.Do("check the id with {command}; a job that was cancelled or already resent is no longer waiting", hint.Command{"failures"})))
}

// explainBacklogError converts the error of an action into a problem with advice.
func explainBacklogError(err error, noMatchAdvice hint.Remedy) error {
	advice := "check that Orthanc's DICOMweb plugin is running, then retry"
	switch {
	case err == nil:
		return nil
	case errors.Is(err, resend.ErrOnlyQueued):
		return problem.CallerError(http.StatusNotFound, problem.CodeRequest, err.Error(),
			"a study counts as unsent once it has failed, or is due while its archive is down; to send it at once, send it from Orthanc")
	case errors.Is(err, resend.ErrListIncomplete):
		f := problem.CallerError(http.StatusNotFound, problem.CodeRequest, err.Error(), adviceOnIncompleteList)
		f.Kind = problem.KindListIncomplete
		return f
	case errors.Is(err, resend.ErrNoMatch):
		return problem.CallerError(http.StatusNotFound, problem.CodeRequest, err.Error(), "").WithRemedy(noMatchAdvice)
	case errors.Is(err, resend.ErrStopping):
		advice = "retry after Orthanc has restarted"
	case errors.Is(err, proxylist.ErrUseCommand):
		f := problem.CallerError(http.StatusConflict, problem.CodeRequest, err.Error(), "run {command}, with a program that is not older than this instance", hint.Command{"resend"})
		f.Kind = problem.KindResentByCommand
		return f
	}
	return &problem.Problem{Code: problem.CodeInternal, Message: err.Error(), Hints: []string{advice}}
}

// resendStudies starts a resend. Its summary also names what will not be sent, so that an operator
// does not take the resend for complete.
func (a *adminHandler) resendStudies(ctx context.Context, selection resend.Selection) (UnsentResult, error) {
	backlog := a.cfg.Backlog
	var leftOut int
	if selection.Counted != nil {
		selection, leftOut = a.withoutLeftOut(selection, backlog.List(ctx))
	}
	selected, err := backlog.Resend(ctx, selection)
	if leftOut > 0 && errors.Is(err, resend.ErrNoMatch) {
		err = nil
	}
	result := newUnsentResult("resent", "resending", "no study to resend", selected)
	result.LeftHeld += leftOut
	result.Progress = diagnosis.ProgressOf(backlog)
	result.JobsBeingRead = selected.JobsBeingRead
	result.QueuedInstances = selected.Queued
	var parts []string
	switch {
	case selected.Studies > 0:
		parts = append(parts, result.Summary)
	case selected.JobsBeingRead > 0, selected.Queued > 0, selected.AwaitsFormerQueue:
	case result.Progress != nil && result.Progress.IsRunning():
		parts = append(parts, "a resend is already running: "+result.Progress.String())
	default:
		parts = append(parts, result.Summary)
	}
	if selected.JobsBeingRead > 0 {
		parts = append(parts, diagnosis.DescribeJobsBeingRead(selected.JobsBeingRead)+", and those images will be resent afterwards")
	}
	if selected.AwaitsFormerQueue {
		parts = append(parts, "any images that were queued when Forward was turned off are sent as they enter the list")
	}
	result.Summary = strings.Join(parts, "; ")
	result.Outcome = result.Summary
	if others := selected.LeftHeld - selected.LeftDropped; others > 0 {
		result.addNote(wording.Count(others, "held study was", "held studies were")+" not sent", "see {command}", hint.Command{"unsent"})
	}
	if leftOut > 0 {
		result.addNote("the server's rules keep back "+wording.Studies(leftOut), "to override them, run {command}", hint.Command{"unsent", "resend", "--server", "SERVER", "--study", "STUDY"})
	}
	if selected.LeftDropped > 0 {
		result.addNote(wording.Count(selected.LeftDropped, "held study was not sent, because it was", "held studies were not sent, because they were")+" dropped earlier",
			"if one belongs in the archive, run {command}", diagnosis.UndoCommand(studyArgument(resend.StudyName{Study: selection.Study}), selection.Server))
	}
	assessment := a.assess(ctx)
	if selection.Study != "" && assessment.IsAnyFailing(selected.Names) {
		result.addNote("uploads are failing, and this makes only one attempt; if it fails, the study gets no priority later", "repeat the command when uploads work again")
	}
	total := assessment.Backlog.Total
	if total.Lost.Studies > 0 {
		result.addNote(diagnosis.DescribeLost(total.Lost)+" and cannot be resent", "see {command}", hint.Command{"unsent"})
	}
	if queued := assessment.DescribeQueued(selection.Server); queued != "" && selection.Study == "" {
		result.addNote(queued, "see {command}", hint.Command{"status"})
	}
	for _, l := range diagnosis.RelevantLimitations(backlog.Capabilities(), assessment.Backlog) {
		result.addWarning(hint.Warning{Text: "note: " + l.Text, Remedy: l.Remedy})
	}
	result.noteIncompleteList(selected)
	if !selection.IncludesHeld() { // Other jobs do not matter to somebody who resends chosen studies.
		result.noteUnfinishedJobs(selection, assessment, hint.Do("see {command}", hint.Command{"status"}))
	}
	if result.LeftToCommand = selected.LeftToCommand; result.LeftToCommand > 0 {
		result.addNote("this does not cover the failed uploads of users and scripts", "run {command}", hint.Command{"resend"})
	}
	return result, err
}

const adviceOnIncompleteList = "repeat the command in a few seconds"

// noteIncompleteList says that an action may have missed studies, because they are not in the list yet.
func (r *UnsentResult) noteIncompleteList(selected resend.Selected) {
	if selected.IsListIncomplete {
		r.addNote("the list is incomplete, because studies are still being added to it", adviceOnIncompleteList)
	}
}

// noteUnfinishedJobs counts the jobs of users and scripts, which no action covers.
func (r *UnsentResult) noteUnfinishedJobs(selection resend.Selection, assessment diagnosis.Assessment, advice hint.Remedy) {
	jobs := assessment.Backlog.Total.UnfinishedJobs
	if server, isName := assessment.Backlog.Servers[selection.Server]; isName && selection.Server != "" {
		jobs = server.UnfinishedJobs
	}
	if jobs.Total > 0 {
		r.addWarning(hint.Warning{Text: diagnosis.DescribeJobCounts(jobs) + ", which this does not cover", Remedy: advice})
	}
}

// addNote appends a note to the summary. The last arguments are those of hint.Do.
func (r *UnsentResult) addNote(text, advice string, commands ...hint.Command) {
	r.addWarning(hint.Warning{Text: text, Remedy: hint.Do(advice, commands...)})
}

func (r *UnsentResult) addWarning(w hint.Warning) {
	r.Notes = append(r.Notes, w.Text)
	r.NoteAdvice = append(r.NoteAdvice, w.Advice)
	r.Mentions = append(r.Mentions, w.Mentions...)
	r.Summary = strings.TrimPrefix(r.Summary+"; "+w.Text+" ("+w.Advice+")", "; ")
}

func (a *adminHandler) dropStudies(ctx context.Context, selection resend.Selection) (UnsentResult, error) {
	selected, err := a.discardStudies(ctx, selection, upload.FateDropped)
	a.logDrop(selection, selected)
	described := selected
	if a.cfg.Backlog.Capabilities().UsesProxyList() && len(selected.GivenUp) < selected.Studies {
		described.Instances = 0 // The list knows only the images that have failed, but the drop covers all.
	}
	result := newUnsentResult("dropped", "dropped", "no waiting or held study to drop", described)
	result.Instances = selected.Instances
	result.LeftQueued = selected.LeftQueued
	if len(selected.Names) > 0 {
		result.Summary += ": " + selected.DescribeIDs()
	}
	if selected.LeftQueued > 0 && selected.Studies == 0 {
		result.Summary = "no study was dropped"
	}
	if selection.IsWithheld {
		result.Summary = "withheld study " + selection.Study + " from " + cmp.Or(selection.Server, "every server")
		if errors.Is(err, resend.ErrNoMatch) {
			err = nil
		}
	}
	result.Outcome = result.Summary
	result.GivenUp = len(selected.GivenUp)
	result.noteMissedServers(selection, selected)
	result.noteWhatGetsThrough(selected)
	result.noteOtherServers(ctx, a.cfg.Backlog, selection, selected)
	result.noteFurtherImages(selection, selected)
	result.noteUnrecorded(selected)
	if selected.LeftQueued > 0 {
		left := wording.Count(selected.LeftQueued, "study was", "studies were") + " left for Forward to send"
		result.addNote(left, "drop each with --study, or turn Forward off first")
	}
	assessment := a.assess(ctx)
	if queued := assessment.DescribeQueued(selection.Server); queued != "" && selection.Study == "" {
		result.addNote(queued, "to list them, turn Forward off")
	}
	result.noteIncompleteList(selected)
	result.noteUnfinishedJobs(selection, assessment, hint.Do(AdviceOnJobsAfterDrop))
	result.noteUndo(selection, selected)
	return result, err
}

func (a *adminHandler) acknowledgeStudies(ctx context.Context, selection resend.Selection) (UnsentResult, error) {
	verb := "acknowledged the loss of"
	if total := a.cfg.Backlog.Summary().Total; selection.State == resend.StateUnchecked || total.Lost.Studies == 0 && total.Unchecked.Studies > 0 {
		verb = "gave up checking"
	}
	selected, err := a.discardStudies(ctx, selection, upload.FateAcknowledged)
	return newUnsentResult("acknowledged", verb, "no lost or unchecked entry to acknowledge", selected), err
}

// newUnsentResult summarizes an action with its verb, or with ifNone if it affected no study.
func newUnsentResult(status, verb, ifNone string, selected resend.Selected) UnsentResult {
	result := UnsentResult{Status: status, Summary: ifNone, Studies: selected.Studies, Instances: selected.Instances, LeftHeld: selected.LeftHeld}
	if selected.Studies > 0 {
		studies, servers := countDistinct(selected)
		result.Summary = verb + " " + diagnosis.DescribeStudies("", studies, selected.UnknownStudies)
		if studies < selected.Studies {
			result.Summary += fmt.Sprintf(" for %d servers", servers)
		}
		if selected.UnknownStudies == 0 && selected.Instances > 0 { // Otherwise the number of images may be unknown too.
			result.Summary += " (" + wording.Count(selected.Instances, "image", "images") + ")"
		}
	}
	return result
}

// countDistinct counts a known study once, although Selected.Studies counts it for each of its servers.
func countDistinct(selected resend.Selected) (studies, servers int) {
	studies = selected.Studies
	seenStudies, seenServers := map[string]bool{}, map[string]bool{}
	for _, name := range selected.Names {
		if name.Study != "" && seenStudies[name.Study] {
			studies--
		}
		seenStudies[name.Study] = true
		seenServers[name.Server] = true
	}
	return studies, len(seenServers)
}
